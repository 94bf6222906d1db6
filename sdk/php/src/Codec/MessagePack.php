<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Internal\Reader;

/**
 * The codec for MessagePack. It encodes objects as JSON does, and decodes maps as arrays.
 *
 * A `DateTimeInterface` uses the timestamp extension. `Bytes`, and a string that is not UTF-8, use
 * the type bin. An integer above `PHP_INT_MAX` is decoded as a string of digits.
 */
final class MessagePack implements Codec
{
    public const CONTENT_TYPE = 'application/msgpack';

    /** @param bool $markBytes Decodes the type bin as `Bytes` instead of a string. */
    public function __construct(private readonly bool $markBytes = false)
    {
    }

    public function encode(mixed $value): string
    {
        return Packer::pack($value, 0);
    }

    public function decode(string $payload): mixed
    {
        $reader = new Reader($payload);
        $value = (new Unpacker($reader, $this->markBytes))->value(0);
        $reader->finish();
        return $value;
    }
}
