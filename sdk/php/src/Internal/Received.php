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
    private ?CancelReason $reason = null;

    /**
     * @param array<string, mixed> $json The message as the broker sent it.
     * @param ?Pipe $parent Carries the cancellations of a forked handler.
     */
    public function __construct(
        public readonly array $json,
        public readonly ?string $queue = null,
        private readonly ?Pipe $parent = null,
    ) {
    }

    public function awaitCancel(float $seconds): ?CancelReason
    {
        $deadline = Clock::now() + $seconds;
        while ($this->reason === null) {
            $frame = $this->parent?->read();
            if ($frame !== null || $this->parent?->closed) {
                $this->cancel($frame['cancel'] ?? CancelReason::Shutdown->value);
                continue;
            }
            if (Clock::now() >= $deadline) {
                break;
            }
            $poll = new Poll();
            $this->parent?->watch($poll);
            $poll->wait($deadline);
        }
        return $this->reason;
    }

    private function cancel(string $text): void
    {
        $reason = CancelReason::from($text);
        if ($reason !== CancelReason::LeaseLost || !$this->committed) {
            $this->reason = $reason;
        }
    }
}
