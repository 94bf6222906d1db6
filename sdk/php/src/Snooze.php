<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;

/** Throw this in a handler to redeliver the message later, without counting a failed attempt. */
class Snooze extends \RuntimeException
{
    /** The delay in seconds. */
    public readonly float $delay;

    /** @throws ConfigException If the delay is negative or longer than 69 years. */
    public function __construct(float $seconds = 0, float $minutes = 0, float $hours = 0)
    {
        $this->delay = $seconds + 60 * $minutes + 3600 * $hours;
        if (!($this->delay >= 0 && $this->delay <= 2 ** 41 / 1000)) {
            throw new ConfigException(
                "the snooze delay is $this->delay seconds, but must be from 0 to 69 years",
            );
        }
        parent::__construct("snoozed for $this->delay seconds");
    }
}
