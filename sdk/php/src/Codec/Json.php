<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Exception\ConfigException;

/** The codec for JSON. It encodes dates as RFC 3339 strings, and decodes objects as arrays. */
final class Json implements Codec
{
    public const CONTENT_TYPE = 'application/json';

    private const FLAGS = JSON_THROW_ON_ERROR | JSON_UNESCAPED_SLASHES | JSON_UNESCAPED_UNICODE
        | JSON_UNESCAPED_LINE_TERMINATORS | JSON_PRESERVE_ZERO_FRACTION;

    private bool $bigIntAsString = false;

    /** Returns a codec that decodes an integer beyond `int` as its digits instead of a float. */
    public function withBigIntAsString(): self
    {
        $codec = clone $this;
        $codec->bigIntAsString = true;
        return $codec;
    }

    public function encode(mixed $value): string
    {
        try {
            $json = json_encode($value, self::FLAGS);
            // PHP writes the fields of a date. Looking for one is cheaper than walking each value.
            return str_contains($json, '"timezone_type":')
                ? json_encode(self::formatDates($value), self::FLAGS)
                : $json;
        } catch (\JsonException $error) {
            throw new ConfigException("cannot encode as JSON: {$error->getMessage()}", 0, $error);
        }
    }

    public function decode(string $payload): mixed
    {
        $flags = JSON_THROW_ON_ERROR | ($this->bigIntAsString ? JSON_BIGINT_AS_STRING : 0);
        return json_decode($payload, true, flags: $flags);
    }

    private static function formatDates(mixed $value): mixed
    {
        if ($value instanceof \JsonSerializable) {
            $serialized = $value->jsonSerialize();
            if ($serialized !== $value) {
                return self::formatDates($serialized);
            }
        }
        $isPublic = static fn (int|string $name): bool => !str_starts_with((string) $name, "\0");
        return match (true) {
            $value instanceof \DateTimeInterface => $value->format('Y-m-d\TH:i:s.up'),
            is_array($value) => array_map(self::formatDates(...), $value),
            !is_object($value), $value instanceof \UnitEnum, $value instanceof \Closure => $value,
            default => (object) self::formatDates(
                array_filter((array) $value, $isPublic, ARRAY_FILTER_USE_KEY),
            ),
        };
    }
}
