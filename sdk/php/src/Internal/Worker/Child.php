<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\CancelReason;
use Courant\Internal\Clock;
use Courant\Internal\Poll;
use Courant\Internal\Session;
use Courant\Internal\Trouble;

/**
 * A forked process that runs one handler after another. It is canceled through its pipe, because a
 * signal would interrupt the handler's system calls.
 *
 * @internal
 */
final class Child
{
    /** The seconds between the cancellation of a handler and the end of its process. */
    public const PATIENCE = 2;
    /** The seconds for which a wait for the broker still excuses a timeout after it has ended. */
    private const STALL_GAP = 0.5;

    public ?Claim $claim = null;
    public bool $alive = true;
    private readonly Fork $fork;
    private readonly int $pid;
    private readonly Pipe $pipe;
    private float $killAt = INF;
    private float $startedAt = 0;
    /** The latest ID of the claim that the process has been told of. */
    private string $claimId = '';

    public function __construct(
        private readonly Session $session,
        private readonly Settings $settings,
        private readonly string $queue,
        private readonly ?Guardian $guardian,
    ) {
        $this->fork = new Fork('a handler');
        [$this->pid, $this->pipe] = [$this->fork->pid, $this->fork->pipe];
        if ($this->pid === 0) {
            (new HandlerLoop($session, $settings, $queue, $this->pipe))->run();
        }
        $guardian?->add($this->pid);
    }

    public function start(Claim $claim): void
    {
        $this->pipe->write(['message' => $claim->json, 'features' => $claim->features]);
        [$this->claim, $this->killAt, $claim->json] = [$claim, INF, []];
        [$this->claimId, $this->startedAt] = [$claim->id, Clock::now()];
        $claim->giveUp = $this->startedAt + $this->settings->timeout;
    }

    public function cancel(CancelReason $reason): void
    {
        if ($this->claim === null) {
            return;
        }
        if ($this->claim->canceled === null) {
            $this->claim->canceled = $reason;
            $this->pipe->write(['cancel' => $reason->value]);
        }
        // A lost lease alone is not worth the damage of a kill. The kill of a canceled job comes
        // long before the broker frees its ordering key, so that job needs no further extension.
        if ($reason !== CancelReason::LeaseLost || $this->claim->isRevoked()) {
            $this->killAt = min($this->killAt, Clock::now() + self::PATIENCE);
        }
    }

    /** Collects the handler's verdict, and enforces its deadlines. */
    public function advance(): void
    {
        $frame = $this->readVerdict();
        if ($frame !== null) {
            $this->claim->void = $this->claim->void || $frame['void'];
            $this->finish(new Verdict(...$frame['verdict']));
            if ($frame['replace']) {
                $this->kill();
            }
        } elseif ($this->pipe->closed || Clock::now() >= $this->killAt || $this->hasExited()) {
            $this->kill();
        } elseif ($this->claim !== null && Clock::now() >= $this->claim->giveUp) {
            $this->cancel(CancelReason::Timeout);
        } elseif ($this->hasNews()) {
            $this->tell();
        }
    }

    /** Whether the process has yet to learn of a cancel, a lost lease or a redelivery. */
    public function hasNews(): bool
    {
        if ($this->claim?->lost && $this->claim->isRevoked()) {
            return $this->killAt === INF;
        }
        return $this->claim !== null && $this->claim->canceled === null
            && ($this->claim->lost || $this->claim->id !== $this->claimId);
    }

    public function watch(Poll $poll): void
    {
        $this->pipe->watch($poll);
        $poll->until($this->killAt < INF ? $this->killAt : $this->claim?->giveUp ?? INF);
    }

    public function kill(): void
    {
        if ($this->alive && !$this->hasExited()) {
            // The retry of a job must not run while the job's subprocesses continue.
            $this->claim ? ProcessTree::kill($this->pid) : posix_kill($this->pid, SIGKILL);
            pcntl_waitpid($this->pid, $status);
        }
        $this->alive = false;
        $this->guardian?->remove($this->pid);
        $this->fork->close();
        unset($status);
        if ($this->claim !== null) {
            $reason = $this->claim->canceled?->value ?? "the handler's process ended unexpectedly";
            $message = "message {$this->claim->id} in $this->queue";
            $this->session->warn($this->claim->isRevoked()
                ? "ended the handler of $message, which was still running after its cancellation"
                : "$message failed: $reason");
            $verdict = Verdict::nack($reason, $this->claim->attempt);
            $seconds = Clock::now() - $this->startedAt;
            $this->finish($verdict->withDetails($this->claim->features, $seconds));
        }
    }

    /** @return ?array<string, mixed> The verdict, which follows any reports of transactions. */
    private function readVerdict(): ?array
    {
        for ($frame = $this->pipe->read(); isset($frame['commit']); $frame = $this->pipe->read()) {
            if ($frame['of'] === $this->claim?->messageId) {
                $claim = $this->claim;
                [$claim->committing, $claim->committed, $stalled] = $frame['commit'];
                $claim->inDoubt = $frame['commit'][3];
                $claim->stalledUntil = $stalled ? INF : min($claim->stalledUntil, Clock::now());
            }
        }
        return $frame;
    }

    private function tell(): void
    {
        $this->claimId = $this->claim->id;
        $this->claim->lost || $this->claim->void
            ? $this->cancel(CancelReason::LeaseLost)
            : $this->pipe->write(['id' => $this->claimId]);
    }

    /** A process that the handler started can keep the pipe open, so its end is not enough. */
    private function hasExited(): bool
    {
        $this->alive = $this->alive && pcntl_waitpid($this->pid, $status, WNOHANG) === 0;
        unset($status);
        return !$this->alive;
    }

    private function finish(Verdict $verdict): void
    {
        $cause = $verdict->action === 'nack' ? $this->claim->canceled : null;
        $stalled = $this->claim->stalledUntil >= $this->claim->giveUp - self::STALL_GAP;
        $this->claim->verdict = match ($cause) {
            CancelReason::Shutdown => Verdict::giveBack(),
            CancelReason::Timeout => $stalled ? Verdict::giveBack(Trouble::DELAY) : $verdict,
            default => $verdict,
        };
        $this->claim->committing = false;
        [$this->claim, $this->killAt] = [null, INF];
    }
}
