<?php

declare(strict_types=1);

namespace Courant\Codec;

/** Converts values to and from the payloads of one content type. */
interface Codec
{
    public function encode(mixed $value): string;

    /** Any exception means that the payload is not valid, so a worker rejects its message. */
    public function decode(string $payload): mixed;
}
