<?php

declare(strict_types=1);

namespace Courant\Admin;

/** One part of an explanation. */
final class Finding
{
    /** @param string $command A shell command that may help, or an empty string. */
    public function __construct(public readonly string $sentence, public readonly string $command)
    {
    }
}
