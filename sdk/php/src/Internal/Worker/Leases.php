<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\BrokerException;
use Courant\Internal\Clock;
use Courant\Internal\Http\Request;
use Courant\Internal\Poll;
use Courant\Internal\Session;

/**
 * Extends the leases of a worker's claims, and sends their verdicts.
 *
 * A handler continues for one lease after the broker becomes unreachable or ends its lease early.
 *
 * @internal
 */
final class Leases
{
    /** The most seconds between extensions, whose failure reveals that a job was canceled. */
    private const INTERVAL_MAX = 5;

    private readonly Channel $channel;
    private readonly float $interval;
    /** @var array<string, Claim> The claims whose verdicts are in flight, by the ID sent. */
    private array $settling = [];
    /** @var array<string, Claim> */
    private array $extending = [];
    private float $sentAt = 0;

    public function __construct(
        private readonly Session $session,
        private readonly string $queue,
        private readonly float $lease,
        private readonly Claims $claims,
    ) {
        $this->channel = new Channel($session, hasWorked: true);
        $this->interval = min($lease / 3, self::INTERVAL_MAX);
    }

    public function advance(): void
    {
        $this->receive();
        $now = Clock::now();
        foreach ($this->claims->held as $claim) {
            if ($now >= $claim->losesAt()) {
                $this->lose($claim);
            } elseif ($this->channel->isFailing() && $claim->isStarted()) {
                $claim->graceUntil ??= $now + $this->lease;
            }
            if ($claim->verdict !== null) {
                $this->claims->review($claim);
            }
        }
        if ($this->nextRequestAt() <= $now && $this->channel->isReady()) {
            $this->send();
            $this->receive();
        }
    }

    public function watch(Poll $poll): void
    {
        $next = $this->nextRequestAt();
        $isDue = $next <= Clock::now();
        $this->channel->watch($poll, $isDue);
        $poll->until($isDue ? INF : $next);
        foreach ($this->claims->held as $claim) {
            $poll->until($claim->losesAt());
        }
    }

    private function lose(Claim $claim): void
    {
        if (!$claim->lost) {
            $claim->lost = true;
            $job = "message $claim->id in queue $this->queue";
            $this->session->warn($claim->gone
                ? "$job was canceled, or has left the queue after its lease ended"
                : "lost the lease of $job, so it may be delivered again unless it was canceled");
        }
    }

    private function nextRequestAt(): float
    {
        $next = INF;
        foreach ($this->claims->held as $claim) {
            if ($claim->verdict !== null) {
                return 0;
            }
            $extendedAt = $claim->expires - $this->lease;
            $isUrgent = $claim->graceUntil !== null || $claim->unconfirmed;
            $due = $isUrgent ? 0 : $extendedAt + $this->interval;
            $next = $claim->isLeased() ? min($next, $due) : $next;
        }
        return $next;
    }

    /** A request has one delay and one reason, so it can carry the acks and one other verdict. */
    private function send(): void
    {
        [$body, $other, $this->settling, $this->extending] = [[], null, [], []];
        $this->sentAt = Clock::now();
        foreach ($this->claims->held as $claim) {
            $verdict = $claim->dueVerdict();
            $isFresh = $claim->graceUntil === null && !$claim->unconfirmed
                && $claim->expires - $this->sentAt >= $this->lease - $this->interval / 2;
            $isAck = $verdict?->action === 'ack';
            $other ??= $isAck ? null : $verdict;
            if ($isAck || $verdict !== null && $verdict == $other) {
                [$this->settling[$claim->id], $claim->sentAs] = [$claim, $claim->id];
                $body[$verdict->action][] = $claim->id;
                $body += $verdict->fields;
            } elseif ($claim->isLeased() && !$isFresh) {
                $this->extending[$claim->id] = $claim;
                $body['extend'][] = $claim->id;
                $body['lease'] = Clock::duration($this->lease);
            }
        }
        $this->channel->send(Request::json(Request::queuePath($this->queue, 'settle'), $body));
    }

    private function receive(): void
    {
        try {
            $result = $this->channel->receive();
        } catch (BrokerException $error) {
            $result = $this->fallBack() ? null : throw $error;
        }
        if ($result === null) {
            return;
        }
        $problems = array_column($result['refused'], 'problem', 'id');
        foreach ($this->extending as $id => $claim) {
            if ($id === $claim->id) {
                $this->extended($claim, $problems[$id]['number'] ?? null);
            }
        }
        foreach ($this->settling as $id => $claim) {
            ($problems[$id]['number'] ?? null) === BrokerException::NOT_OPEN
                ? $this->claims->missed($claim)
                : $this->claims->remove($claim);
        }
    }

    private function extended(Claim $claim, ?int $error): void
    {
        $claim->gone = $error === BrokerException::NO_SUCH_MESSAGE;
        if ($error === null) {
            [$claim->expires, $claim->graceUntil] = [$this->sentAt + $this->lease, null];
            [$claim->confirmedAt, $claim->unconfirmed] = [Clock::now(), false];
        } elseif ($error === BrokerException::NOT_OPEN && $claim->isStarted()) {
            // The lease has ended, but the message is still in the queue.
            $claim->detached = true;
            $claim->graceUntil ??= Clock::now() + $this->lease;
        } elseif ($claim->committing || $claim->committed) {
            // The lease is lost as soon as the transaction turns out to have failed.
            [$claim->detached, $claim->graceUntil] = [true, Clock::now()];
        } else {
            $this->lose($claim);
            if (($this->claims->waiting[$claim->messageId] ?? null) === $claim) {
                unset($this->claims->waiting[$claim->messageId]);
                $claim->verdict = Verdict::giveBack();
            }
        }
    }

    /** Replaces the verdicts that an older broker lacks, and returns whether there were any. */
    private function fallBack(): bool
    {
        $found = false;
        foreach ($this->settling as $claim) {
            if (($fallback = $claim->verdict->fallback($claim->attempt)) !== null) {
                [$claim->verdict, $found] = [$fallback, true];
            }
        }
        return $found;
    }
}
