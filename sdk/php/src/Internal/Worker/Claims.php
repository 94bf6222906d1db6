<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Clock;

/**
 * The messages of a worker, with at most one claim for each.
 *
 * A redelivery attaches to the running handler, or receives the verdict that the broker has not
 * applied. It runs again only if that verdict is void, or if it is a real retry or rewind.
 *
 * @internal
 */
final class Claims
{
    private const REMEMBERED_MAX = 10_000;

    /** @var array<string, Claim> By message ID, like the other two. */
    public array $held = [];
    /** @var array<string, Claim> Those that no child has started. */
    public array $waiting = [];
    /** @var array<string, Claim> Finished claims, which wait one lease for their redeliveries. */
    private array $remembered = [];

    public function __construct(private readonly float $lease)
    {
    }

    public function add(Claim $claim): void
    {
        $key = $claim->messageId;
        $finished = $this->remembered[$key] ?? null;
        unset($this->remembered[$key]);
        $isRecent = $finished !== null && Clock::now() < $finished->expires;
        $earlier = $this->held[$key] ?? ($isRecent ? $finished : null);
        if ($earlier?->isStarted()) {
            $earlier->attach($claim);
            $this->held[$key] = $earlier;
        } else {
            $this->held[$key] = $this->waiting[$key] = $claim;
        }
    }

    /** Returns how many count toward the limit. A detached one leaves space for its redelivery. */
    public function count(): int
    {
        $counts = static fn (Claim $claim): bool => !$claim->detached || $claim->lost
            || $claim->committed;
        return count(array_filter($this->held, $counts));
    }

    /** Disposes of a finished claim whose verdict is not to be sent. */
    public function review(Claim $claim): void
    {
        if ($claim->committed) {
            $this->remove($claim);
        } elseif ($claim->gone) {
            // This frees the ordering key of a canceled job, and has no other effect.
            [$claim->verdict, $claim->void] = [Verdict::giveBack(), true];
        } elseif (!$claim->isLeased()) {
            // The broker accepts an ack without a lease, unless another consumer has the message.
            if ($claim->void || $claim->verdict->action !== 'ack') {
                $this->missed($claim);
            }
        } elseif ($this->hasRedelivery($claim) && !$claim->carriesOver()) {
            $this->remove($claim);
        }
    }

    /** Handles a verdict that the broker has not applied, because its lease had ended. */
    public function missed(Claim $claim): void
    {
        if (!$claim->carriesOver()) {
            $this->remove($claim);
        } elseif (!$this->hasRedelivery($claim)) {
            $this->remove($claim);
            [$claim->expires, $claim->redelivery] = [Clock::now() + $this->lease, null];
            $this->remembered[$claim->messageId] = $claim;
            if (count($this->remembered) > self::REMEMBERED_MAX) {
                unset($this->remembered[array_key_first($this->remembered)]);
            }
        }
    }

    /** Ends a claim, and queues a redelivery that its verdict was not sent for. */
    public function remove(Claim $claim): void
    {
        if (($this->held[$claim->messageId] ?? null) === $claim) {
            unset($this->held[$claim->messageId]);
            if ($this->hasRedelivery($claim)) {
                $claim->redelivery->expires = $claim->expires;
                $this->add($claim->redelivery);
            }
        }
    }

    private function hasRedelivery(Claim $claim): bool
    {
        return $claim->redelivery !== null && $claim->isLeased() && $claim->id !== $claim->sentAs;
    }
}
