<?php

declare(strict_types=1);

namespace Courant\Internal;

/**
 * A token bucket that holds 100 ms worth of messages.
 *
 * @internal
 */
final class Pacer
{
    private float $tokens = 1;
    private float $updated;

    public function __construct(private readonly ?float $perSecond)
    {
        $this->updated = Clock::now();
    }

    public function take(): bool
    {
        if ($this->perSecond === null) {
            return true;
        }
        $now = Clock::now();
        $earned = ($now - $this->updated) * $this->perSecond;
        $this->tokens = min($this->tokens + $earned, 1 + $this->perSecond / 10);
        $this->updated = $now;
        if ($this->tokens < 1) {
            return false;
        }
        $this->tokens--;
        return true;
    }

    /** Returns the time from which `take` succeeds. */
    public function readyAt(): float
    {
        return $this->perSecond === null
            ? 0
            : $this->updated + (1 - $this->tokens) / $this->perSecond;
    }
}
