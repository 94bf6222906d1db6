<?php

declare(strict_types=1);

namespace Courant\Internal;

/**
 * Collects the streams and deadlines for one wait.
 *
 * @internal
 */
final class Poll
{
    /** @var list<resource> */
    public array $read = [];
    /** @var list<resource> */
    public array $write = [];
    private float $deadline = INF;

    public function until(float $deadline): void
    {
        $this->deadline = min($this->deadline, $deadline);
    }

    /** Waits for a stream, a deadline or a signal, and for at most one second. */
    public function wait(float $deadline = INF): void
    {
        $micros = (int) ceil(1e6 * max(0, min(min($this->deadline, $deadline) - Clock::now(), 1)));
        if ($this->read === [] && $this->write === []) {
            usleep($micros);
            return;
        }
        $except = null;
        Quiet::call(fn () => stream_select($this->read, $this->write, $except, 0, $micros));
    }
}
