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
        $payload = $this->find($contentType)?->encode($value) ?? $value;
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
        $value = is_string($value) ? json_decode($value, true) : $value;
        $parameters = (new \ReflectionClass($class))->getConstructor()?->getParameters() ?? [];
        if (!is_array($value)) {
            throw new DecodeException("cannot decode the payload as $class: it is not a map");
        }
        try {
            $names = array_column($parameters, 'name', 'name');
            return new $class(...array_intersect_key($value, $names));
        } catch (\TypeError | \ValueError | \InvalidArgumentException $error) {
            $text = "cannot decode the payload as $class: {$error->getMessage()}";
            throw new DecodeException($text, 0, $error);
        }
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
