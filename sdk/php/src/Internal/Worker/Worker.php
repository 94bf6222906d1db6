<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\CancelReason;
use Courant\Exception\BrokerException;
use Courant\Exception\ConnectionException;
use Courant\Internal\Clock;
use Courant\Internal\Http\Request;
use Courant\Internal\Poll;
use Courant\Internal\Session;

/**
 * Claims the messages of one queue and passes them to its children. It never waits for the broker,
 * so it enforces its deadlines during an outage too.
 *
 * @internal
 */
final class Worker
{
    /** The seconds for which a claim waits for a message. */
    private const WAIT = 20;
    private const CLAIM_MAX = 1000;
    /** The seconds after a claim or an extension in which a message starts without another. */
    private const FRESH = 0.1;
    /** The buffered messages that share such an extension, unless the concurrency is higher. */
    private const CONFIRM_MAX = 100;

    private readonly Channel $channel;
    private readonly Leases $leases;
    private readonly Claims $claims;
    /** @var array<int, Child> */
    private array $children = [];
    private bool $stopping = false;
    /**
     * When the pending claim was last seen without a response. Its leases are counted from then,
     * because a response can wait in the socket for as long as this process is paused.
     */
    private float $unansweredAt = 0;

    public function __construct(
        private readonly Session $session,
        private readonly Settings $settings,
        private readonly string $queue,
        private readonly ?Guardian $guardian = null,
    ) {
        $this->channel = new Channel($session, hasWorked: false);
        $this->claims = new Claims($settings->lease);
        $this->leases = new Leases($session, $queue, $settings->lease, $this->claims);
    }

    public function advance(): void
    {
        foreach ($this->children as $index => $child) {
            $child->advance();
            if (!$child->alive) {
                unset($this->children[$index]);
            }
        }
        $now = Clock::now();
        $this->accept($this->channel->receive());
        $this->unansweredAt = $now;
        $this->dispatch();
        $this->leases->advance();
        // The verdicts can have released redeliveries.
        $this->dispatch();
        if ($this->capacity() > 0 && $this->channel->isReady()) {
            $this->unansweredAt = Clock::now();
            // A short claim shows at once that the worker has access, also if the queue is empty.
            $wait = $this->channel->isWorking() ? self::WAIT : 0.1;
            $this->channel->send(new Request('POST', Request::queuePath($this->queue, 'claim'), [
                'max' => min($this->capacity(), self::CLAIM_MAX),
                'lease' => Clock::duration($this->settings->lease),
                'timeout' => Clock::duration($wait),
            ], wait: $wait));
        }
    }

    public function watch(Poll $poll): void
    {
        $this->channel->watch($poll, $this->capacity() > 0);
        $this->leases->watch($poll);
        $poll->until($this->unansweredAt + $this->settings->lease / 6);
        foreach ($this->children as $child) {
            $child->watch($poll);
            if ($child->hasNews()) {
                $poll->until(0);
            }
        }
    }

    /** Returns whether the worker retries after the broker has rejected a request for it. */
    public function waitsAfter(BrokerException $error): bool
    {
        return $this->channel->waitsAfter($error);
    }

    /** Stops claiming, and returns the messages that have not been started. */
    public function stop(): void
    {
        $this->stopping = true;
        // Closing the connection outright could lose a response whose messages are claimed.
        $connection = $this->channel->connection;
        if ($connection->hasSent()) {
            $connection->endWriting();
            $this->accept($this->lastResponse(Clock::now() + 1));
        }
        $connection->close();
    }

    public function cancel(): void
    {
        foreach ($this->children as $child) {
            $child->cancel(CancelReason::Shutdown);
        }
    }

    public function isHandling(): bool
    {
        return array_filter(array_column($this->children, 'claim')) !== [];
    }

    public function isHolding(): bool
    {
        return $this->claims->held !== [];
    }

    public function killChildren(): void
    {
        foreach ($this->children as $child) {
            $child->kill();
        }
    }

    /** @return ?array<string, mixed> */
    private function lastResponse(float $deadline): ?array
    {
        $connection = $this->channel->connection;
        try {
            while (($response = $connection->receive()) === null && Clock::now() < $deadline) {
                $connection->await($deadline);
            }
            return $response?->status === 200 ? $response->json() : null;
        } catch (ConnectionException) {
            return null;
        }
    }

    private function capacity(): int
    {
        $limit = $this->stopping ? 0 : $this->settings->concurrency + $this->settings->buffer;
        return $limit - $this->claims->count();
    }

    /** @param ?array<string, mixed> $response */
    private function accept(?array $response): void
    {
        $expires = $this->unansweredAt + $this->settings->lease;
        foreach ($response['messages'] ?? [] as $json) {
            $giveUp = Clock::now() + $this->settings->timeout;
            $this->claims->add(new Claim($json, $expires, $giveUp, $this->channel->features));
        }
    }

    private function dispatch(): void
    {
        $now = Clock::now();
        foreach ($this->claims->waiting as $index => $claim) {
            if ($this->stopping || $claim->lost || $now >= min($claim->expires, $claim->giveUp)) {
                $claim->verdict = Verdict::giveBack();
            } elseif (($child = $this->idleChild()) !== null) {
                if ($now - $claim->confirmedAt > self::FRESH) {
                    $this->confirmNext();
                    return;
                }
                $child->start($claim);
            } elseif (count($this->claims->waiting) > $this->settings->buffer && $this->isStuck()) {
                $claim->verdict = Verdict::giveBack();
            } else {
                return;
            }
            unset($this->claims->waiting[$index]);
        }
    }

    /** Only a rejected extension reveals that a buffered message was canceled. */
    private function confirmNext(): void
    {
        $count = max(self::CONFIRM_MAX, $this->settings->concurrency);
        foreach (array_slice($this->claims->waiting, 0, $count) as $claim) {
            $claim->unconfirmed = true;
        }
    }

    /** Whether a handler has outlived its lease, and another message was claimed in its place. */
    private function isStuck(): bool
    {
        return in_array(true, array_column(array_column($this->children, 'claim'), 'lost'), true);
    }

    private function idleChild(): ?Child
    {
        foreach ($this->children as $child) {
            if ($child->claim === null) {
                return $child;
            }
        }
        if (count($this->children) >= $this->settings->concurrency) {
            return null;
        }
        $child = new Child($this->session, $this->settings, $this->queue, $this->guardian);
        return $this->children[] = $child;
    }
}
