<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Bytes;
use Courant\Exception\DecodeException;
use Courant\Internal\Clock;
use Courant\Internal\Reader;

/**
 * Reads MessagePack.
 *
 * @internal
 */
final class Unpacker
{
    public function __construct(
        private readonly Reader $input,
        private readonly bool $markBytes,
        private readonly bool $bigIntAsString,
    ) {
    }

    public function value(int $depth): mixed
    {
        if ($depth > Packer::DEPTH_MAX) {
            throw new DecodeException('the value is nested too deeply');
        }
        $input = $this->input;
        $code = $input->number(1);
        return match (true) {
            $code <= 0x7f => $code,
            $code <= 0x8f => $this->map($code & 0x0f, $depth),
            $code <= 0x9f => $this->list($code & 0x0f, $depth),
            $code <= 0xbf => $input->take($code & 0x1f),
            $code <= 0xdb => $this->scalar($code),
            $code <= 0xdd => $this->list($input->number(2 << $code - 0xdc), $depth),
            $code <= 0xdf => $this->map($input->number(2 << $code - 0xde), $depth),
            default => $code - 256,
        };
    }

    private function scalar(int $code): mixed
    {
        $input = $this->input;
        return match ($code) {
            0xc0 => null,
            0xc2, 0xc3 => $code === 0xc3,
            0xc4, 0xc5, 0xc6 => $this->bytes($input->take($input->number(1 << $code - 0xc4))),
            0xc7, 0xc8, 0xc9 => $this->extension($input->number(1 << $code - 0xc7)),
            0xca => unpack('G', $input->take(4))[1],
            0xcb => unpack('E', $input->take(8))[1],
            0xcc, 0xcd, 0xce, 0xcf => $this->unsigned(1 << $code - 0xcc),
            0xd0, 0xd1, 0xd2, 0xd3 => $this->signed(1 << $code - 0xd0),
            0xd4, 0xd5, 0xd6, 0xd7, 0xd8 => $this->extension(1 << $code - 0xd4),
            0xd9, 0xda, 0xdb => $input->take($input->number(1 << $code - 0xd9)),
            default => throw new DecodeException('0xc1 is not a valid type code'),
        };
    }

    private function bytes(string $bytes): string|Bytes
    {
        return $this->markBytes ? new Bytes($bytes) : $bytes;
    }

    private function unsigned(int $width): int|float|string
    {
        $number = $this->input->number($width);
        if ($number >= 0) {
            return $number;
        }
        return $this->bigIntAsString ? sprintf('%u', $number) : $number + 2 ** 64;
    }

    private function signed(int $width): int
    {
        $shift = 64 - 8 * $width;
        return $this->input->number($width) << $shift >> $shift;
    }

    /** @return list<mixed> */
    private function list(int $count, int $depth): array
    {
        for ($items = []; $count > 0; $count--) {
            $items[] = $this->value($depth + 1);
        }
        return $items;
    }

    /** @return array<mixed> */
    private function map(int $count, int $depth): array
    {
        for ($items = []; $count > 0; $count--) {
            $key = $this->value($depth + 1);
            if (!is_string($key) && !is_int($key)) {
                throw new DecodeException('a map key must be a string or an integer');
            }
            $items[$key] = $this->value($depth + 1);
        }
        return $items;
    }

    private function extension(int $size): \DateTimeImmutable
    {
        $type = $this->signed(1);
        if ($type !== -1 || !in_array($size, [4, 8, 12], true)) {
            throw new DecodeException("extension type $type of size $size is not supported");
        }
        $nanos = $size === 12 ? $this->input->number(4) : 0;
        $seconds = $this->input->number(min($size, 8));
        if ($size === 8) {
            [$nanos, $seconds] = [$seconds >> 34 & 0x3fffffff, $seconds & 0x3ffffffff];
        }
        return Clock::fromUnix($seconds, intdiv($nanos, 1000));
    }
}
