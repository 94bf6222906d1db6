<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Bytes;
use Courant\Exception\ConfigException;
use Courant\Exception\DecodeException;

/**
 * Selects a codec by content type.
 *
 * @internal
 */
final class Codecs
{
    /** @var array<string, Codec> */
    private readonly array $codecs;

    /** @param array<string, Codec> $custom */
    public function __construct(array $custom)
    {
        $packed = [MessagePack::CONTENT_TYPE, 'application/x-msgpack', 'application/vnd.msgpack'];
        $this->codecs = array_combine(array_map(self::mediaType(...), array_keys($custom)), $custom)
            + [Json::CONTENT_TYPE => new Json()]
            + array_fill_keys($packed, new MessagePack());
    }

    /** @return array{string, ?string} The payload and its content type. */
    public function encode(mixed $value, ?string $contentType): array
    {
        if ($value instanceof Bytes) {
            return [$value->value, $contentType];
        }
        if (is_string($value) && $contentType === null) {
            return [$value, preg_match('//u', $value) === 1 ? 'text/plain; charset=utf-8' : null];
        }
        $contentType ??= Json::CONTENT_TYPE;
        $codec = $this->find($contentType);
        $payload = $codec?->encode($value) ?? $value;
        $isBuiltIn = $codec instanceof Json || $codec instanceof MessagePack;
        // Looking for an empty map is cheaper than walking each value.
        if ($isBuiltIn && str_contains($payload, $codec instanceof Json ? '{}' : "\x80")) {
            self::rejectHiddenState($value);
        }
        if (!is_string($payload)) {
            throw new ConfigException(
                "there is no codec for $contentType: add one to codecs, or publish a string",
            );
        }
        return [$payload, $contentType];
    }

    public function decode(string $payload, ?string $contentType): mixed
    {
        $codec = $this->find($contentType ?? '');
        try {
            return $codec === null ? $payload : $codec->decode($payload);
        } catch (\Throwable $error) {
            $text = "cannot decode the payload as $contentType: {$error->getMessage()}";
            throw new DecodeException($text, 0, $error);
        }
    }

    /**
     * @template T of object
     * @param class-string<T> $class
     * @return T
     */
    public function instantiate(string $class, mixed $value): object
    {
        if ($value instanceof $class) {
            return $value;
        }
        // A message without a content type can still be JSON.
        try {
            $value = is_string($value) ? (new Json())->decode($value) : $value;
        } catch (\JsonException) {
            $value = null;
        }
        return Hydrator::build($class, $value);
    }

    private static function rejectHiddenState(mixed $value): void
    {
        if ($value instanceof \Closure || $value instanceof \Generator) {
            $fix = $value instanceof \Closure ? 'call it' : 'use iterator_to_array';
            throw new ConfigException('cannot encode a ' . $value::class . ": $fix first");
        }
        $isRecord = is_object($value) && !$value instanceof \JsonSerializable;
        $all = $isRecord || is_array($value) ? (array) $value : [];
        $isPublic = static fn (int|string $name): bool => !str_starts_with((string) $name, "\0");
        $public = $isRecord ? array_filter($all, $isPublic, ARRAY_FILTER_USE_KEY) : $all;
        if ($public === [] && $all !== []) {
            throw new ConfigException(
                'cannot encode ' . get_debug_type($value) . ': it has no public properties. '
                . 'Make them public, or implement JsonSerializable',
            );
        }
        array_map(self::rejectHiddenState(...), $public);
    }

    private function find(string $contentType): ?Codec
    {
        $name = self::mediaType($contentType);
        return $this->codecs[$name]
            ?? (str_ends_with($name, '+json') ? $this->codecs[Json::CONTENT_TYPE] : null);
    }

    private static function mediaType(string $contentType): string
    {
        return strtolower(trim(explode(';', $contentType)[0]));
    }
}
