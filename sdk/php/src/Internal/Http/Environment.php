<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Exception\ConfigException;
use Courant\Options;

/**
 * Reads COURANT_URL and the variables of the `courant` command, for a client without a URL.
 *
 * @internal
 */
final class Environment
{
    /** Returns the URL of the broker's HTTP listener. */
    public static function url(): string
    {
        return self::get('URL') ?? self::toHttp(trim(self::get('ADDR') ?? '127.0.0.1'));
    }

    public static function requiresTls(): bool
    {
        $off = ['0', 'f', 'false', 'n', 'no', 'off'];
        return !in_array(strtolower(self::get('TLS') ?? '0'), $off, true);
    }

    /**
     * Adds the separate variables to the options. They override the parts of COURANT_ADDR.
     *
     * @param ?string $login The user and password in the URL. It becomes null if they are replaced.
     * @param string $scheme The scheme of the URL, in lowercase.
     */
    public static function complete(
        Options $options,
        #[\SensitiveParameter] ?string &$login,
        string $scheme,
    ): Options {
        $hasUrl = self::get('URL') !== null;
        $hasTls = str_ends_with($scheme, 's') || $options->certFile !== null;
        $namespace = self::get('NAMESPACE');
        $values = ['caFile' => $hasUrl && !$hasTls ? null : self::get('CA')]
            + ($namespace === null ? [] : ['namespace' => rawurldecode($namespace)])
            + self::credentials($options, $hasUrl ? $login : null);
        if (($options->user ?? $values['user'] ?? $login) === null) {
            unset($values['password']);
        }
        $user = rawurldecode(explode(':', $login ?? '')[0]);
        $hasToken = ($options->token ?? $options->tokenSource ?? $values['token'] ?? null) !== null;
        // The password in a URL belongs to the user in that URL.
        if ($hasToken || ($values['user'] ?? $user) !== $user) {
            $login = null;
        }
        $isSet = static fn (mixed $value): bool => $value !== null;
        return new Options(...array_filter(get_object_vars($options), $isSet) + $values);
    }

    /** @return array<string, ?string> They complete a login of the caller, but never replace it. */
    private static function credentials(
        Options $options,
        #[\SensitiveParameter] ?string $login,
    ): array {
        $isChosen = ($options->user ?? $options->password ?? $login) !== null;
        return match (true) {
            ($options->token ?? $options->tokenSource) !== null => [],
            // A client certificate is a login too.
            !$isChosen && $options->certFile !== null => [],
            !$isChosen && self::get('TOKEN') !== null => ['token' => self::get('TOKEN')],
            default => [
                'user' => self::get('USER'),
                'password' => str_contains($login ?? '', ':') ? null : self::get('PASSWORD'),
            ],
        };
    }

    /** COURANT_ADDR names the native port. Only its default implies the HTTP port. */
    private static function toHttp(#[\SensitiveParameter] string $address): string
    {
        preg_match('~^(\w+://)?([^/]*@)?([^/]*)(.*)$~sD', $address, $parts);
        [, $scheme, $login, $hosts, $path] = $parts;
        $hosts = preg_replace('/:7530(?=,|$)| /', '', $hosts);
        if (preg_match('/:\d+(,|$)/', $hosts) === 1) {
            throw new ConfigException(
                'cannot use COURANT_ADDR: it has a native port other than 7530, so the HTTP port '
                . 'that this client needs is unknown. Set COURANT_URL to courant://HOST:HTTP_PORT',
            );
        }
        return ($scheme ?: 'courant://') . $login . $hosts . $path;
    }

    /** If COURANT_URL is set, only the variables that can complete it apply. */
    private static function get(string $name): ?string
    {
        if (!in_array($name, ['URL', 'PASSWORD', 'CA'], true) && self::get('URL') !== null) {
            return null;
        }
        $value = getenv("COURANT_$name");
        return $value === false || $value === '' ? null : $value;
    }
}
