<?php

declare(strict_types=1);

namespace Courant;

use Courant\Internal\Clock;

/** A job in one queue. A message that was routed to several queues has a copy in each. */
final class JobCopy
{
    public readonly string $queue;
    /** The current ID, which changes when the job is dead-lettered, moved or redriven. */
    public readonly string $id;
    /** The ID that the publisher received. */
    public readonly string $firstId;
    public readonly string $state;
    /** When a delayed job becomes ready. */
    public readonly ?\DateTimeImmutable $until;
    public readonly int $deliveries;
    /** The number of failed attempts. */
    public readonly int $failed;
    /** The reason for the latest failure, or an empty string. */
    public readonly string $reason;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        [
            'queue' => $this->queue, 'id' => $this->id, 'first_id' => $this->firstId,
            'state' => $this->state, 'deliveries' => $this->deliveries, 'failed' => $this->failed,
        ] = $json;
        $this->until = isset($json['until']) ? Clock::fromUnixMs($json['until']) : null;
        $this->reason = $json['reason'] ?? '';
    }
}
