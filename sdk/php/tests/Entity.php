<?php

declare(strict_types=1);

namespace Courant\Tests;

/** A base class with a private property. */
abstract class Entity
{
    private int $id = 0;

    public function id(): int
    {
        return $this->id;
    }
}
