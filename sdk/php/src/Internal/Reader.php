<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\DecodeException;

/**
 * Reads big-endian fields from a string.
 *
 * @internal
 */
final class Reader
{
    private int $offset = 0;

    public function __construct(private readonly string $data)
    {
    }

    public function take(int $length): string
    {
        if ($length > strlen($this->data) - $this->offset) {
            throw new DecodeException('the data ends in the middle of a value');
        }
        $this->offset += $length;
        return substr($this->data, $this->offset - $length, $length);
    }

    /** Reads an unsigned number. One of 8 bytes wraps around to a negative integer. */
    public function number(int $width): int
    {
        return unpack('J', str_pad($this->take($width), 8, "\0", STR_PAD_LEFT))[1];
    }

    public function rest(): string
    {
        return $this->take(strlen($this->data) - $this->offset);
    }

    public function isDone(): bool
    {
        return $this->offset === strlen($this->data);
    }

    public function finish(): void
    {
        if (!$this->isDone()) {
            throw new DecodeException('there is more data after the value');
        }
    }
}
