<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Bytes;
use Courant\Exception\ConfigException;

/**
 * Writes MessagePack.
 *
 * @internal
 */
final class Packer
{
    public const DEPTH_MAX = 512;

    public static function pack(mixed $value, int $depth): string
    {
        if ($depth > self::DEPTH_MAX) {
            throw new ConfigException('cannot encode as MessagePack: it is nested too deeply');
        }
        return match (true) {
            $value === null => "\xc0",
            is_bool($value) => $value ? "\xc3" : "\xc2",
            is_int($value) => self::integer($value),
            is_float($value) => pack('CE', 0xcb, $value),
            is_string($value) => self::string($value),
            is_array($value) => self::collection($value, false, $depth),
            is_object($value) => self::object($value, $depth),
            default => throw new ConfigException('cannot encode a resource as MessagePack'),
        };
    }

    private static function object(object $value, int $depth): string
    {
        return match (true) {
            $value instanceof Bytes => self::size(strlen($value->value), 0xc4) . $value->value,
            $value instanceof \DateTimeInterface => self::time($value),
            $value instanceof \JsonSerializable => self::pack($value->jsonSerialize(), $depth + 1),
            $value instanceof \BackedEnum => self::pack($value->value, $depth),
            default => self::collection(get_object_vars($value), true, $depth),
        };
    }

    private static function integer(int $value): string
    {
        if ($value >= -32 && $value <= 127) {
            return chr($value);
        }
        foreach ([1, 2, 4] as $step => $width) {
            if ($value >= 0 ? $value >> 8 * $width === 0 : $value >> 8 * $width - 1 === -1) {
                return chr(($value < 0 ? 0xd0 : 0xcc) + $step) . substr(pack('J', $value), -$width);
            }
        }
        return pack('CJ', $value < 0 ? 0xd3 : 0xcf, $value);
    }

    private static function string(string $value): string
    {
        $length = strlen($value);
        return match (true) {
            preg_match('//u', $value) !== 1 => self::size($length, 0xc4),
            $length < 32 => chr(0xa0 | $length),
            default => self::size($length, 0xd9),
        } . $value;
    }

    /** @param int $first The code of the form with an 8-bit size. */
    private static function size(int $size, int $first): string
    {
        return match (true) {
            $size <= 0xff => pack('CC', $first, $size),
            $size <= 0xffff => pack('Cn', $first + 1, $size),
            default => pack('CN', $first + 2, $size),
        };
    }

    /**
     * @param array<mixed> $items
     * @param bool $named Whether the keys are names, even if PHP has turned them into integers.
     */
    private static function collection(array $items, bool $named, int $depth): string
    {
        $isList = !$named && array_is_list($items);
        [$fixed, $short] = $isList ? [0x90, 0xdc] : [0x80, 0xde];
        $packed = match (true) {
            count($items) < 16 => chr($fixed | count($items)),
            count($items) <= 0xffff => pack('Cn', $short, count($items)),
            default => pack('CN', $short + 1, count($items)),
        };
        foreach ($items as $key => $item) {
            $packed .= $isList ? '' : self::pack($named ? (string) $key : $key, $depth);
            $packed .= self::pack($item, $depth + 1);
        }
        return $packed;
    }

    private static function time(\DateTimeInterface $time): string
    {
        [$seconds, $nanos] = [$time->getTimestamp(), 1000 * (int) $time->format('u')];
        return match (true) {
            $seconds >> 34 !== 0 => "\xc7\x0c\xff" . pack('NJ', $nanos, $seconds),
            $nanos === 0 && $seconds >> 32 === 0 => "\xd6\xff" . pack('N', $seconds),
            default => "\xd7\xff" . pack('J', $nanos << 34 | $seconds),
        };
    }
}
