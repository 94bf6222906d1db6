<?php

declare(strict_types=1);

namespace Courant;

use Courant\Internal\Clock;

/** A failed attempt. `reason`, `stack` and `host` are empty if its worker did not report them. */
final class JobFailure
{
    public readonly ?\DateTimeImmutable $time;
    public readonly string $queue;
    public readonly string $reason;
    /** The handler's error, with its stack trace and its causes. */
    public readonly string $stack;
    /** The worker's host name. */
    public readonly string $host;
    /** The seconds for which the handler ran. */
    public readonly ?float $duration;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        $this->time = isset($json['time']) ? Clock::fromUnixMs($json['time']) : null;
        $this->queue = $json['queue'];
        $this->reason = $json['reason'] ?? '';
        $this->stack = $json['stack'] ?? '';
        $this->host = $json['host'] ?? '';
        $this->duration = isset($json['duration_ms']) ? $json['duration_ms'] / 1000 : null;
    }
}
