<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Internal\Reader;

/**
 * The codec for MessagePack. It encodes objects as JSON does, and decodes maps as arrays.
 *
 * A `DateTimeInterface` uses the timestamp extension. `Bytes`, and a string that is not UTF-8, use
 * the type bin.
 */
final class MessagePack implements Codec
{
    public const CONTENT_TYPE = 'application/msgpack';

    private bool $bigIntAsString = false;

    /** @param bool $markBytes Decodes the type bin as `Bytes` instead of a string. */
    public function __construct(private readonly bool $markBytes = false)
    {
    }

    /** Returns a codec that decodes an integer beyond `int` as its digits instead of a float. */
    public function withBigIntAsString(): self
    {
        $codec = clone $this;
        $codec->bigIntAsString = true;
        return $codec;
    }

    public function encode(mixed $value): string
    {
        return Packer::pack($value, 0);
    }

    public function decode(string $payload): mixed
    {
        $reader = new Reader($payload);
        $value = (new Unpacker($reader, $this->markBytes, $this->bigIntAsString))->value(0);
        $reader->finish();
        return $value;
    }
}
