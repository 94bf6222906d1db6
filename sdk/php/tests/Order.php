<?php

declare(strict_types=1);

namespace Courant\Tests;

/** A typed payload. */
final class Order
{
    public function __construct(public readonly int $id, public readonly string $item = 'tea')
    {
    }
}
