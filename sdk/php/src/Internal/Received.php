<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\CancelReason;
use Courant\Internal\Worker\Pipe;

/**
 * The changing state of a received message.
 *
 * @internal
 */
final class Received
{
    /** @var ?array{mixed} */
    public ?array $decoded = null;
    /** Whether a transaction has acked the message, so that its lease no longer matters. */
    public bool $committed = false;
    /** Whether the handler may have left its work undone, so that a redelivery must run again. */
    public bool $void = false;
    /** The error of a commit whose outcome is unknown, until another commit succeeds. */
    public ?\Throwable $doubt = null;
    /** The correlation ID of the result. The broker cannot provide it after the job is acked. */
    public ?string $firstId = null;
    /** The deduplication key that all calls of `complete` share. */
    public ?string $resultKey = null;
    /** The exception with which the handler failed. */
    public ?\Throwable $error = null;
    /** Whatever ended the handler, including a `Snooze` or a temporary error of the broker. */
    public ?\Throwable $thrown = null;
    /** The latest failure to decode this payload, as opposed to other data in the handler. */
    public ?\Throwable $decodeError = null;
    private ?CancelReason $reason = null;
    private ?string $newId = null;
    private bool $committing = false;
    private bool $stalled = false;

    /**
     * @param array<string, mixed> $json The message as the broker sent it.
     * @param ?Pipe $parent Carries the cancellations and new claim IDs of a forked handler.
     * @param list<string> $features Those of the broker that delivered the message.
     */
    public function __construct(
        public readonly array $json,
        public readonly ?string $queue = null,
        private readonly ?Pipe $parent = null,
        public readonly array $features = [],
    ) {
    }

    /** Returns the ID of the message's latest claim, which changes after a broker restart. */
    public function claimId(): string
    {
        $this->readFrames();
        return $this->newId ?? $this->json['id'];
    }

    /** Returns the ID for a transaction to ack. */
    public function beginCommit(): string
    {
        // If the commit fails, a plain ack of a redelivery would lose the transaction's messages.
        $this->void = true;
        $this->report(committing: true);
        return $this->claimId();
    }

    public function endCommit(bool $succeeded): void
    {
        $this->committed = $this->committed || $succeeded;
        $this->doubt = $this->committed ? null : $this->doubt;
        $this->report(committing: false);
    }

    /** Tells the worker that the broker keeps the handler waiting, which excuses a timeout. */
    public function noteStall(): void
    {
        if (!$this->stalled) {
            $this->stalled = true;
            $this->report($this->committing);
        }
    }

    public function endStall(): void
    {
        if ($this->stalled) {
            $this->stalled = false;
            $this->report($this->committing);
        }
    }

    public function hasParent(): bool
    {
        return $this->parent !== null;
    }

    public function awaitCancel(float $seconds): ?CancelReason
    {
        $deadline = Clock::now() + $seconds;
        $this->readFrames();
        while ($this->reason === null && Clock::now() < $deadline) {
            $poll = new Poll();
            $this->parent?->watch($poll);
            $poll->wait($deadline);
            $this->readFrames();
        }
        $this->void = $this->void || $this->reason === CancelReason::LeaseLost;
        return $this->reason;
    }

    /** Keeps the worker from mistaking the transaction's ack for a lost lease. */
    private function report(bool $committing): void
    {
        $id = explode('.', $this->json['id'])[0];
        $this->committing = $committing;
        $state = [$committing, $this->committed, $this->stalled, $this->doubt !== null];
        $this->parent?->write(['commit' => $state, 'of' => $id]);
    }

    private function readFrames(): void
    {
        while (($frame = $this->parent?->read()) !== null) {
            isset($frame['id']) ? $this->newId = $frame['id'] : $this->cancel($frame['cancel']);
        }
        if ($this->parent?->closed) {
            $this->cancel(CancelReason::Shutdown->value);
        }
    }

    private function cancel(string $text): void
    {
        $reason = CancelReason::from($text);
        if ($reason !== CancelReason::LeaseLost || !$this->committed) {
            $this->reason ??= $reason;
        }
    }
}
