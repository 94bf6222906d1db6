<?php

declare(strict_types=1);

namespace Courant;

use Courant\Codec\Codec;
use Courant\Exception\ConfigException;

/** The options of a client. Durations are in seconds. */
final class Options
{
    /** @internal A token must be safe in an HTTP header. */
    public const TOKEN_PATTERN = '/^[\x21-\x7e]+$/D';

    /**
     * @param ?string $user Overrides the user in the URL, as `$password` does the password.
     * @param ?string $namespace Overrides the namespace in the URL.
     * @param ?string $caFile Turns on TLS, and trusts only the certificates in this PEM file.
     * @param ?string $certFile With `$keyFile`, turns on TLS and presents a client certificate.
     *     It does not replace a password or token, because HTTP has no certificate login.
     * @param bool $declare Creates a missing queue or topic on its first use. This requires the
     *     `configure` permission.
     * @param bool $lazy Connects on first use, which saves a round trip in a web request.
     * @param float $timeout Limits each call, including its retries.
     * @param float $dialTimeout Limits the TCP and TLS handshakes with each address.
     * @param float $writeTimeout How long a write can stall before the client reconnects.
     * @param float $readTimeout How long a response can be overdue before the client reconnects.
     * @param array<string, Codec> $codecs Additional codecs, by content type.
     * @param ?\Closure(string): void $logger Receives warnings. The default is `error_log`.
     * @param ?\Closure(): string $tokenSource Returns a token, in place of `$token`. It is called
     *     before the first request, and again after the broker has rejected the token.
     */
    public function __construct(
        #[\SensitiveParameter] public readonly ?string $token = null,
        public readonly ?string $user = null,
        #[\SensitiveParameter] public readonly ?string $password = null,
        public readonly ?string $namespace = null,
        public readonly ?string $caFile = null,
        public readonly ?string $certFile = null,
        public readonly ?string $keyFile = null,
        public readonly bool $declare = false,
        public readonly bool $lazy = false,
        public readonly ConfirmLevel $confirm = ConfirmLevel::Committed,
        public readonly float $timeout = 30,
        public readonly float $dialTimeout = 5,
        public readonly float $writeTimeout = 30,
        public readonly float $readTimeout = 30,
        public readonly array $codecs = [],
        public readonly ?Tracer $tracer = null,
        public readonly ?\Closure $logger = null,
        public readonly ?\Closure $tokenSource = null,
    ) {
        $timeouts = compact('timeout', 'dialTimeout', 'writeTimeout', 'readTimeout');
        foreach ($timeouts as $name => $seconds) {
            if (!($seconds > 0)) {
                throw new ConfigException("invalid $name: it is $seconds, but must be above 0");
            }
        }
        if ($token !== null && preg_match(self::TOKEN_PATTERN, $token) !== 1) {
            throw new ConfigException('invalid token: it is empty or has spaces or line breaks');
        }
        foreach (array_filter([$caFile, $certFile, $keyFile], is_string(...)) as $file) {
            if (!is_file($file) || !is_readable($file)) {
                throw new ConfigException("cannot read the TLS file $file: check its path");
            }
        }
    }

    /** @return array<string, mixed> The options for `print_r` and `var_dump`, without secrets. */
    public function __debugInfo(): array
    {
        $options = get_object_vars($this);
        foreach (['token', 'password', 'tokenSource'] as $name) {
            $options[$name] = $options[$name] === null ? null : '(hidden)';
        }
        return $options;
    }
}
