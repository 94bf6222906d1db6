<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Bytes;
use Courant\Envelope;

/**
 * Converts an envelope to and from the properties and payload of a DELIVER frame.
 *
 * @internal
 */
final class BinaryEnvelope
{
    private const HEADER = 3;
    /** The field of each tag, and the width of a number. */
    private const TAGS = [
        1 => ['content_type', 0], 2 => ['content_encoding', 0], 4 => ['correlation_id', 0],
        5 => ['reply_to', 0], 6 => ['timestamp', 8], 7 => ['app_id', 0], 8 => ['user_id', 0],
        9 => ['ttl', 8], 10 => ['priority', 1], 11 => ['ordering_key', 0], 12 => ['delay', 8],
        13 => ['deliver_at', 8], 14 => ['dedup_key', 0],
    ];

    public static function encode(Envelope $envelope): string
    {
        $properties = '';
        foreach ($envelope->properties->headers as $name => $value) {
            $header = pack('n', strlen((string) $name)) . $name . self::encodeHeader($value);
            $properties .= chr(self::HEADER) . self::sized($header);
        }
        $fields = EnvelopeFields::ofProperties($envelope->properties);
        foreach (self::TAGS as $tag => [$field, $width]) {
            if (isset($fields[$field])) {
                $value = $width > 0 ? substr(pack('J', $fields[$field]), -$width) : $fields[$field];
                $properties .= chr($tag) . self::sized($value);
            }
        }
        return self::sized($properties) . self::sized($envelope->payload);
    }

    public static function decode(string $data): Envelope
    {
        $outer = new Reader($data);
        $properties = new Reader($outer->take($outer->number(4)));
        $fields = ['payload' => $outer->take($outer->number(4))];
        $outer->finish();
        while (!$properties->isDone()) {
            $tag = $properties->number(1);
            $value = new Reader($properties->take($properties->number(4)));
            if ($tag === self::HEADER) {
                $name = $value->take($value->number(2));
                $fields['headers'][$name] = self::decodeHeader($value);
            } elseif (isset(self::TAGS[$tag])) {
                [$field, $width] = self::TAGS[$tag];
                $fields[$field] = $width > 0 ? $value->number($width) : $value->rest();
            }
        }
        return EnvelopeFields::toEnvelope($fields);
    }

    private static function sized(string $bytes): string
    {
        return pack('N', strlen($bytes)) . $bytes;
    }

    private static function encodeHeader(
        bool|int|float|string|Bytes|\DateTimeInterface|null $value,
    ): string {
        return match (true) {
            $value === null => "\0",
            is_bool($value) => pack('CC', 1, (int) $value),
            is_int($value) => pack('CJ', 2, $value),
            is_float($value) => pack('CE', 3, $value),
            is_string($value) => "\4$value",
            $value instanceof Bytes => "\5$value->value",
            default => pack('CJ', 6, Clock::toUnixMs($value)),
        };
    }

    private static function decodeHeader(Reader $value): mixed
    {
        return match ($value->number(1)) {
            0 => null,
            1 => $value->number(1) !== 0,
            2 => $value->number(8),
            3 => unpack('E', $value->take(8))[1],
            4 => $value->rest(),
            6 => Clock::fromUnixMs($value->number(8)),
            default => new Bytes($value->rest()),
        };
    }
}
