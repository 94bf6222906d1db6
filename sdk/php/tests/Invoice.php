<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Format;

final class Invoice
{
    public function __construct(public readonly ?Shipment $shipment, public readonly Format $format)
    {
    }
}
