<?php

declare(strict_types=1);

namespace Courant;

/** Throw this in a handler to redeliver the message later, without counting a failed attempt. */
class Snooze extends \RuntimeException
{
    /** The delay in seconds. */
    public readonly float $delay;

    public function __construct(float $seconds = 0, float $minutes = 0, float $hours = 0)
    {
        $this->delay = max(0.0, $seconds + 60 * $minutes + 3600 * $hours);
        parent::__construct("snoozed for $this->delay seconds");
    }
}
