<?php

declare(strict_types=1);

namespace Courant\Tests;

final class Shipment
{
    public function __construct(public readonly \DateTimeImmutable $at)
    {
    }
}
