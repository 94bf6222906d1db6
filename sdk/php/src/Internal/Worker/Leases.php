<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Clock;
use Courant\Internal\Http\Request;
use Courant\Internal\Poll;
use Courant\Internal\Session;

/**
 * Extends the leases of a worker's claims, and sends their verdicts.
 *
 * Over HTTP, an ID whose lease has ended refers to whichever consumer holds the message now. The
 * only verdict that is sent for such a claim is therefore an ack.
 *
 * @internal
 */
final class Leases
{
    /** @var array<string, Claim> */
    public array $claims = [];

    private readonly Channel $channel;
    /** @var list<Claim> The claims whose verdicts are in flight. */
    private array $settling = [];
    /** @var list<Claim> */
    private array $extending = [];
    private float $sentAt = 0;

    public function __construct(
        private readonly Session $session,
        private readonly string $queue,
        private readonly float $lease,
    ) {
        $this->channel = new Channel($session);
    }

    public function add(Claim $claim): void
    {
        $this->claims["#$claim->id"] = $claim;
    }

    public function advance(): void
    {
        $this->receive();
        $now = Clock::now();
        foreach ($this->claims as $key => $claim) {
            if ($now >= $claim->expires) {
                $this->lose($claim);
            }
            if ($claim->lost && ($claim->verdict?->action ?? 'ack') !== 'ack') {
                unset($this->claims[$key]);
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
        foreach ($this->claims as $claim) {
            $poll->until($claim->lost ? INF : $claim->expires);
        }
    }

    private function lose(Claim $claim): void
    {
        if (!$claim->lost) {
            $claim->lost = true;
            $this->session->warn(
                "lost the lease of message $claim->id in queue $this->queue, "
                . 'so it may be delivered again',
            );
        }
    }

    private function nextRequestAt(): float
    {
        $next = INF;
        foreach ($this->claims as $claim) {
            if ($claim->verdict !== null) {
                return 0;
            }
            $next = $claim->lost ? $next : min($next, $claim->expires - $this->lease * 2 / 3);
        }
        return $next;
    }

    /** A request has one delay and one reason, so it can carry the acks and one other verdict. */
    private function send(): void
    {
        [$body, $other, $this->settling, $this->extending] = [[], null, [], []];
        $this->sentAt = Clock::now();
        foreach ($this->claims as $claim) {
            $verdict = $claim->verdict;
            $isAck = $verdict?->action === 'ack';
            $other ??= $isAck ? null : $verdict;
            if ($isAck || $verdict !== null && $verdict == $other) {
                $this->settling[] = $claim;
                $body[$verdict->action][] = $claim->id;
                $body += $verdict->fields;
            } elseif (!$claim->lost && $claim->expires - $this->sentAt < $this->lease * 5 / 6) {
                $this->extending[] = $claim;
                $body['extend'][] = $claim->id;
                $body['lease'] = Clock::duration($this->lease);
            }
        }
        $this->channel->send(Request::json(Request::queuePath($this->queue, 'settle'), $body));
    }

    private function receive(): void
    {
        $result = $this->channel->receive();
        if ($result === null) {
            return;
        }
        $rejected = array_column($result['refused'], 'id');
        foreach ($this->extending as $claim) {
            if (in_array($claim->id, $rejected, true)) {
                $this->lose($claim);
            }
            $claim->expires = $this->sentAt + $this->lease;
        }
        foreach ($this->settling as $claim) {
            unset($this->claims["#$claim->id"]);
        }
    }
}
