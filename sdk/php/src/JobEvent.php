<?php

declare(strict_types=1);

namespace Courant;

use Courant\Internal\Clock;

/** A step in a job's history. `cause`, `consumer` and `reason` can be empty. */
final class JobEvent
{
    public readonly \DateTimeImmutable $time;
    public readonly string $queue;
    /** `failed`, `dead_lettered`, `moved`, `canceled`, `discarded` or `acked`. */
    public readonly string $event;
    public readonly string $cause;
    public readonly string $consumer;
    public readonly string $reason;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        $this->time = Clock::fromUnixMs($json['time']);
        ['queue' => $this->queue, 'event' => $this->event] = $json;
        $this->cause = $json['cause'] ?? '';
        $this->consumer = $json['consumer'] ?? '';
        $this->reason = $json['reason'] ?? '';
    }
}
