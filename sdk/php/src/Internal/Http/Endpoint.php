<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Exception\ConfigException;
use Courant\Exception\ConnectionException;
use Courant\Options;

/**
 * Where and how to connect. Errors never quote the URL, because it can contain a password.
 *
 * @internal
 */
final class Endpoint
{
    private const EXAMPLE = 'courant://user:password@host:7531/namespace';
    private const PORTS = ['courant' => 7531, 'courants' => 7531, 'http' => 80, 'https' => 443];

    /** @var non-empty-list<array{string, int}> Hosts and ports. */
    public readonly array $addresses;
    public readonly Options $options;
    public readonly bool $secure;
    public readonly string $namespace;
    /** @var array<int, float> When a connection found each address frozen, by index. */
    public array $frozenAt = [];
    /** The number of tokens that the token source has returned. */
    public int $tokenCount = 0;
    private ?\SensitiveParameterValue $authorization;

    public function __construct(#[\SensitiveParameter] ?string $url, Options $options)
    {
        $usesEnvironment = $url === null;
        $url = trim($url ?? Environment::url());
        $pattern = '~^(courants?|https?)://(?:([^/?#]*)@)?([^/?#@]*)(?:/([^?#@]*))?$~iD';
        if (preg_match($pattern, $url, $parts, PREG_UNMATCHED_AS_NULL) !== 1) {
            throw new ConfigException(
                'invalid URL: use the form ' . self::EXAMPLE
                . ', and percent-encode any /, ?, # or @ in the password and the namespace',
            );
        }
        [, $scheme, $login, $hosts, $path] = $parts;
        $scheme = strtolower($scheme);
        $options = $usesEnvironment ? Environment::complete($options, $login, $scheme) : $options;
        $this->options = $options;
        $this->secure = str_ends_with($scheme, 's')
            || ($usesEnvironment && Environment::requiresTls())
            || ($options->caFile ?? $options->certFile) !== null;
        $this->namespace = $options->namespace ?? rawurldecode($path ?? '');
        $this->addresses = array_map(
            static fn (string $host): array => self::address($host, self::PORTS[$scheme]),
            explode(',', $hosts),
        );
        $this->authorization = $this->authorize($login);
    }

    /** Whether both have the same namespace and an address in common. */
    public function sharesQueuesWith(self $other): bool
    {
        $namespace = static fn (self $it): string => $it->namespace === '' ? '/' : $it->namespace;
        $isShared = static fn (array $it): bool => in_array($it, $other->addresses, true);
        return $namespace($this) === $namespace($other)
            && array_filter($this->addresses, $isShared) !== [];
    }

    /** Returns the header line with the credentials, or an empty string. */
    public function authorization(): string
    {
        $value = $this->authorization?->getValue();
        return $value === null ? '' : "Authorization: $value\r\n";
    }

    /**
     * Calls the token source, if there is one and the client has no token.
     *
     * @throws ConnectionException
     */
    public function ensureToken(): void
    {
        if ($this->authorization !== null || $this->options->tokenSource === null) {
            return;
        }
        try {
            $token = ($this->options->tokenSource)();
        } catch (\Throwable $error) {
            $text = "the token source failed: {$error->getMessage()}";
            throw new ConnectionException($text, previous: $error);
        }
        if (!is_string($token) || preg_match(Options::TOKEN_PATTERN, $token) !== 1) {
            throw new ConnectionException(
                'the token source must return a string that is not empty, without spaces or '
                . 'line breaks',
            );
        }
        $this->authorization = new \SensitiveParameterValue("Bearer $token");
        $this->tokenCount++;
    }

    /** Discards a rejected token, unless another connection has already replaced it. */
    public function discardToken(int $tokenCount): void
    {
        if ($tokenCount === $this->tokenCount) {
            $this->authorization = null;
        }
    }

    private function authorize(#[\SensitiveParameter] ?string $login): ?\SensitiveParameterValue
    {
        $options = $this->options;
        $hasOther = ($login ?? $options->user ?? $options->token) !== null;
        if ($options->tokenSource !== null && $hasOther) {
            throw new ConfigException(
                'invalid credentials: tokenSource is a login, so remove the user or token',
            );
        }
        if ($login === null && $options->user === null) {
            $token = $options->token;
            return $token === null ? null : new \SensitiveParameterValue("Bearer $token");
        }
        if ($options->token !== null) {
            throw new ConfigException('invalid credentials: specify a token or a user, not both');
        }
        [$user, $password] = array_map(rawurldecode(...), explode(':', $login ?? '', 2) + ['', '']);
        $pair = ($options->user ?? $user) . ':' . ($options->password ?? $password);
        return new \SensitiveParameterValue('Basic ' . base64_encode($pair));
    }

    /** @return array{string, int} */
    private static function address(#[\SensitiveParameter] string $text, int $port): array
    {
        $valid = preg_match('/^([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?$/iD', $text, $parts) === 1;
        $port = (int) ($parts[2] ?? $port);
        if (!$valid || $port < 1 || $port > 65535) {
            throw new ConfigException(
                'invalid URL: each address needs a host and an optional port from 1 to 65535, '
                . 'as in ' . self::EXAMPLE,
            );
        }
        return [$parts[1], $port];
    }
}
