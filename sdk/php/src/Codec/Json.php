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
        $value = json_decode($payload, true, flags: JSON_THROW_ON_ERROR);
        return preg_match('/(?<![\d."])(?:9|\d\d)\d{18}/', $payload) === 1
            ? self::keepDigits($value, json_decode($payload, true, flags: JSON_BIGINT_AS_STRING))
            : $value;
    }

    /**
     * Replaces rounded integers with their digits. JavaScript and Go also write floats up to 1e21
     * as digits, so a number remains a float if it looks like one and cannot be a 64-bit ID.
     */
    private static function keepDigits(mixed $value, mixed $exact): mixed
    {
        if (is_array($value)) {
            $items = array_map(self::keepDigits(...), $value, $exact);
            return array_combine(array_keys($value), $items);
        }
        $isFloat = is_float($value) && is_string($exact)
            && ($value < 0 || $value > 2 ** 64) && strlen(trim($exact, '-0')) <= 17;
        return $isFloat ? $value : $exact;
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
