<?php

declare(strict_types=1);

namespace Courant\Internal;

/**
 * Reads and converts times.
 *
 * @internal
 */
final class Clock
{
    /** Returns monotonic seconds. */
    public static function now(): float
    {
        return hrtime(true) / 1e9;
    }

    /** Doubles the delay for each attempt after the first, and shortens it by up to half. */
    public static function backoff(int $attempt, float $first = 0.05, float $limit = 2): float
    {
        $delay = min($first * 2 ** min(max($attempt - 1, 0), 20), $limit);
        return $delay * random_int(500, 1000) / 1000;
    }

    /** Rounds up, so that a short duration does not become 0. */
    public static function milliseconds(float $seconds): int
    {
        return (int) ceil(round(min($seconds, 1e12) * 1000, 3));
    }

    /** Formats a duration for the HTTP API. */
    public static function duration(float $seconds): string
    {
        return self::milliseconds(max($seconds, 0)) . 'ms';
    }

    public static function toUnixMs(\DateTimeInterface $time): int
    {
        return $time->getTimestamp() * 1000 + (int) $time->format('v');
    }

    public static function fromUnixMs(int $time): \DateTimeImmutable
    {
        return self::fromUnix(intdiv(max($time, 0), 1000), max($time, 0) % 1000 * 1000);
    }

    public static function fromUnix(int $seconds, int $micros): \DateTimeImmutable
    {
        $time = (new \DateTimeImmutable('@0'))->setTimestamp($seconds);
        return $time->modify("+$micros microseconds");
    }
}
