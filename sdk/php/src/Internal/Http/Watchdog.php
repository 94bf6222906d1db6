<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Internal\Clock;
use Courant\Internal\Poll;

/**
 * Tells a frozen node from one whose response is slow, with a request on a second connection.
 *
 * It counts ticks, because this process may not have looked at its sockets for a long time.
 *
 * @internal
 */
final class Watchdog
{
    /** The shortest tick, in seconds. */
    private const TICK = 2;
    /** The silent ticks after which the node is probed, and after which it counts as frozen. */
    private const PROBE_TICKS = 2;
    private const FROZEN_TICKS = 4;

    private ?Socket $probe = null;
    private string $output = '';
    private int $ticks = 0;
    private float $tickAt = 0;

    public function __construct(
        private readonly Endpoint $endpoint,
        private readonly string $host,
        private readonly string $target,
    ) {
    }

    /** Notes a sign of life, or the start of a request. */
    public function reset(): void
    {
        [$this->probe, $this->ticks, $this->tickAt] = [null, 0, Clock::now()];
    }

    public function watch(Poll $poll): void
    {
        $this->probe?->watch($poll, false);
        $poll->until($this->nextTickAt());
    }

    public function isFrozen(): bool
    {
        try {
            if ($this->tick() && $this->ticks === self::PROBE_TICKS) {
                $this->output = (new Request('GET', '/livez'))->head($this->endpoint, $this->host);
                $this->probe = new Socket($this->endpoint, $this->host, $this->target);
            }
            $this->advanceProbe();
        } catch (\UnexpectedValueException) {
            $this->probe = null;
        }
        return $this->ticks >= self::FROZEN_TICKS;
    }

    /** Returns whether a tick was counted. A late one is not, because the probe could not run. */
    private function tick(): bool
    {
        $delay = Clock::now() - $this->nextTickAt();
        if ($delay < 0) {
            return false;
        }
        $this->tickAt = Clock::now();
        $this->ticks += (int) ($delay < 1);
        return $delay < 1;
    }

    private function nextTickAt(): float
    {
        // Leaving a node helps only if there is another one.
        return count($this->endpoint->addresses) > 1
            ? $this->tickAt + max(self::TICK, $this->endpoint->options->readTimeout / 15)
            : INF;
    }

    private function advanceProbe(): void
    {
        if (!$this->probe?->establish()) {
            return;
        }
        if ($this->output !== '') {
            // The node's time starts here, however late this process got to send the request.
            $this->output = substr($this->output, $this->probe->write($this->output));
            [$this->ticks, $this->tickAt] = [self::PROBE_TICKS, Clock::now()];
        } elseif ($this->probe->read() !== '') {
            $this->reset();
        }
    }
}
