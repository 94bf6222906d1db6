<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Clock;

/**
 * The fields of a request that acks, nacks, rejects or snoozes messages.
 *
 * @internal
 */
final class Verdict
{
    /** @param array<string, string> $fields */
    public function __construct(public readonly string $action, public readonly array $fields = [])
    {
    }

    /** Returns a message to its queue without counting a failed attempt. */
    public static function giveBack(float $delay = 0): self
    {
        return new self('snooze', ['delay' => Clock::duration($delay)]);
    }

    public static function nack(string $reason, int $attempt): self
    {
        $delay = Clock::duration(Clock::backoff($attempt, 1, 300));
        return new self('nack', ['fallback_delay' => $delay, 'reason' => self::excerpt($reason)]);
    }

    public static function reject(string $reason): self
    {
        return new self('reject', $reason === '' ? [] : ['reason' => self::excerpt($reason)]);
    }

    private static function excerpt(string $reason): string
    {
        return json_decode(json_encode(substr($reason, 0, 512), JSON_INVALID_UTF8_SUBSTITUTE));
    }
}
