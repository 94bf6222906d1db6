<?php

declare(strict_types=1);

namespace Courant;

/** Marks a string as bytes, so that it is published without encoding. */
final class Bytes
{
    public function __construct(public readonly string $value)
    {
    }
}
