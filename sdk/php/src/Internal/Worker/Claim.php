<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\CancelReason;
use Courant\Internal\Clock;

/**
 * A message that a worker holds, from its claim until the broker has its verdict.
 *
 * @internal
 */
final class Claim
{
    public readonly string $messageId;
    /** The ID of the latest delivery. */
    public string $id;
    public readonly int $attempt;
    public ?Verdict $verdict = null;
    /** The ID with which the verdict was last sent. */
    public ?string $sentAs = null;
    public ?CancelReason $canceled = null;
    /** Whether the worker has given up the lease, so that another consumer may hold the message. */
    public bool $lost = false;
    /** Whether the message has left its queue. A canceled one keeps its key until a verdict. */
    public bool $gone = false;
    /** When the broker last confirmed that the worker holds the message. */
    public float $confirmedAt;
    /** Whether the message is about to start, and needs an extension to rule out a cancel. */
    public bool $unconfirmed = false;
    /** Whether the broker has ended the lease early, so that the worker expects a redelivery. */
    public bool $detached = false;
    /** Until when the handler can continue although the lease is in doubt. */
    public ?float $graceUntil = null;
    /** Whether the handler is waiting for a transaction that acks the message. */
    public bool $committing = false;
    /** When the broker last kept the handler waiting, or INF while it does. */
    public float $stalledUntil = -INF;
    /** Whether such a transaction has succeeded, so that there is no lease and no verdict. */
    public bool $committed = false;
    /** Whether the outcome of such a transaction is unknown. */
    public bool $inDoubt = false;
    /** Whether the verdict must not be applied to a redelivery. */
    public bool $void = false;
    /** The delivery that has taken the place of the first. It runs if the verdict is void. */
    public ?self $redelivery = null;
    private readonly string $checksum;

    /**
     * @param array<string, mixed> $json The message, which is cleared once a child has it.
     * @param float $giveUp When the message has waited or run for too long.
     * @param list<string> $features Those of the broker that delivered the message.
     */
    public function __construct(
        public array $json,
        public float $expires,
        public float $giveUp,
        public array $features = [],
    ) {
        $this->confirmedAt = Clock::now();
        ['id' => $this->id, 'attempt' => $this->attempt] = $json;
        $this->messageId = explode('.', $this->id)[0];
        $this->checksum = hash('xxh3', $json['payload'] ?? $json['payload_base64'] ?? '');
    }

    public function isStarted(): bool
    {
        return $this->json === [];
    }

    public function isLeased(): bool
    {
        return !$this->lost && !$this->detached && !$this->committed;
    }

    /** Whether the message was canceled or removed, other than by its handler's transaction. */
    public function isRevoked(): bool
    {
        return $this->gone && !$this->committing && !$this->committed && !$this->inDoubt;
    }

    /** Returns when the lease counts as lost. A transaction's outcome takes precedence. */
    public function losesAt(): float
    {
        return $this->lost || $this->committing || $this->committed
            ? INF
            : $this->graceUntil ?? $this->expires;
    }

    public function attach(self $redelivery): void
    {
        // An equal ID is not proof, because a broker restored from a disk snapshot uses IDs again.
        $this->void = $this->void || $redelivery->checksum !== $this->checksum;
        if ($this->committed) {
            // Only a rewind redelivers a committed message, so it has to run again.
            [$this->void, $this->committed] = [true, false];
        }
        $this->redelivery = $redelivery;
        [$this->id, $this->expires] = [$redelivery->id, $redelivery->expires];
        [$this->lost, $this->detached, $this->graceUntil] = [false, false, null];
        $this->gone = false;
    }

    /**
     * Whether the verdict applies to a redelivery. The redelivery after a nack or snooze that was
     * sent can be the retry that it asked for, except that a nack raises the attempt number.
     */
    public function carriesOver(): bool
    {
        $isMissedNack = $this->verdict->action === 'nack'
            && ($this->redelivery?->attempt ?? 0) <= $this->attempt;
        return $this->isStarted() && !$this->void
            && ($this->sentAs === null || $this->verdict->isFinal() || $isMissedNack);
    }

    /**
     * Returns the verdict if it can be sent. The broker would accept a nack or snooze for an ended
     * lease and ignore it, so an extension has to settle any doubt first.
     */
    public function dueVerdict(): ?Verdict
    {
        $isDue = $this->graceUntil === null || $this->gone || $this->verdict?->isFinal();
        return $isDue ? $this->verdict : null;
    }
}
