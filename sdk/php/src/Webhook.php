<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;
use Courant\Exception\WebhookException;
use Courant\Internal\Clock;

/** The signed metadata of a request from a push subscription. */
final class Webhook
{
    /** The length of the shortest key that Standard Webhooks allows. */
    private const KEY_MIN = 24;

    /**
     * @param string $id The same for every attempt. Use it to skip repeated requests, as with
     *     `Inbox::recordId`.
     * @param \DateTimeImmutable $timestamp The time at which this attempt was signed.
     */
    private function __construct(
        public readonly string $id,
        public readonly \DateTimeImmutable $timestamp,
    ) {
    }

    /**
     * Verifies that a request is recent and was signed as Standard Webhooks specifies. The
     * signature covers the ID, the timestamp and the body, but no other header.
     *
     * @param string|list<string> $secret The `whsec_` secret, or several of which one must match.
     * @param array<string, mixed> $headers `$_SERVER`, or names in any letter case with a value or
     *     a list of values, as in PSR-7.
     * @param string $body Exactly what was received, as in `file_get_contents('php://input')`.
     * @param float $tolerance How many seconds the timestamp may be from `$now`.
     * @throws WebhookException
     * @throws ConfigException If a secret is malformed.
     */
    public static function verify(
        #[\SensitiveParameter] string|array $secret,
        #[\SensitiveParameter] array $headers,
        string $body,
        float $tolerance = 300,
        \DateTimeInterface $now = new \DateTimeImmutable(),
    ): self {
        $keys = [];
        foreach ((array) $secret ?: [''] as $text) {
            $keys[] = self::key($text);
        }
        // A dot in the ID would make the boundaries of the signed fields ambiguous.
        $id = self::header($headers, 'webhook-id', '/^[^.]+$/D');
        $digits = self::header($headers, 'webhook-timestamp', '/^[0-9]{1,11}$/D');
        $signatures = explode(' ', self::header($headers, 'webhook-signature', '/./'));
        if (!self::isSigned($keys, "$id.$digits.$body", $signatures)) {
            throw new WebhookException(
                'signature',
                'no signature matches. Check the secret, and pass the body exactly as it was '
                . 'received',
            );
        }
        $distance = abs($now->getTimestamp() - (int) $digits);
        if ($distance <= $tolerance) {
            return new self($id, Clock::fromUnix((int) $digits, 0));
        }
        throw new WebhookException(
            'timestamp',
            "its timestamp is $distance s from the current time, and the tolerance is "
            . "$tolerance s. The request was replayed, or a clock is wrong",
        );
    }

    private static function key(#[\SensitiveParameter] string $secret): string
    {
        $key = (string) base64_decode(preg_replace('/^whsec_/', '', trim($secret)), true);
        return strlen($key) >= self::KEY_MIN ? $key : throw new ConfigException(
            'invalid webhook secret: it must be whsec_ followed by at least 24 bytes in base64, as '
            . '`courant push set` prints it',
        );
    }

    /** @param array<string, mixed> $headers */
    private static function header(
        #[\SensitiveParameter] array $headers,
        string $name,
        string $pattern,
    ): string {
        $headers = array_change_key_case($headers);
        $value = $headers[$name] ?? $headers['http_' . strtr($name, '-', '_')] ?? null;
        $value = is_array($value) ? reset($value) : $value;
        return is_string($value) && preg_match($pattern, $value) === 1
            ? $value
            : throw new WebhookException('header', "its $name header is missing or malformed");
    }

    /**
     * @param list<string> $keys
     * @param list<string> $signatures
     */
    private static function isSigned(
        #[\SensitiveParameter] array $keys,
        string $content,
        array $signatures,
    ): bool {
        foreach ($keys as $key) {
            $expected = 'v1,' . base64_encode(hash_hmac('sha256', $content, $key, true));
            foreach ($signatures as $given) {
                if (hash_equals($expected, $given)) {
                    return true;
                }
            }
        }
        return false;
    }
}
