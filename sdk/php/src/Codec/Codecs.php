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
        $isEmpty = $payload === ($codec instanceof Json ? '{}' : "\x80");
        if ($isEmpty && ($codec instanceof Json || $codec instanceof MessagePack)) {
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
        $value = is_string($value) ? json_decode($value, true) : $value;
        $parameters = (new \ReflectionClass($class))->getConstructor()?->getParameters() ?? [];
        if (!is_array($value)) {
            throw new DecodeException("cannot decode the payload as $class: it is not a map");
        }
        try {
            $arguments = [];
            foreach ($parameters as $parameter) {
                $name = $parameter->name;
                if (array_key_exists($name, $value)) {
                    $arguments[$name] = $this->convert($parameter, $value[$name]);
                }
            }
            return new $class(...$arguments);
        } catch (\TypeError | \ValueError | \InvalidArgumentException $error) {
            $location = '/(, called)? in ' . preg_quote(__FILE__, '/') . ' on line \d+/';
            $cause = preg_replace($location, '', $error->getMessage());
            throw new DecodeException("cannot decode the payload as $class: $cause", 0, $error);
        }
    }

    private static function rejectHiddenState(mixed $value): void
    {
        if (is_object($value) && !$value instanceof \JsonSerializable && (array) $value !== []) {
            throw new ConfigException(
                'cannot encode ' . get_debug_type($value) . ': it has no public properties. '
                . 'Make them public, or implement JsonSerializable',
            );
        }
    }

    /** Builds the date, enum or object that a parameter requires. */
    private function convert(\ReflectionParameter $parameter, mixed $value): mixed
    {
        $type = ltrim((string) $parameter->getType(), '?');
        $type = $type === 'self' ? $parameter->getDeclaringClass()->name : $type;
        return match (true) {
            $value === null, !$parameter->getType() instanceof \ReflectionNamedType,
            $parameter->getType()->isBuiltin(), $value instanceof $type => $value,
            is_a($type, \DateTimeInterface::class, true) => self::time($type, $value),
            is_a($type, \BackedEnum::class, true) => $type::from($value),
            is_array($value) && (new \ReflectionClass($type))->isInstantiable()
                => $this->instantiate($type, $value),
            default => $value,
        };
    }

    private static function time(string $type, mixed $value): object
    {
        $value = $value instanceof \DateTimeInterface ? $value->format('Y-m-d\TH:i:s.up') : $value;
        $pattern = '/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)$/iD';
        $isTime = is_string($value) && preg_match($pattern, $value) === 1;
        $time = $isTime ? date_create_immutable($value) : false;
        if ($time === false || \DateTimeImmutable::getLastErrors() !== false) {
            throw new \ValueError("the value for a $type is not an RFC 3339 time");
        }
        return interface_exists($type) ? $time : $type::createFromInterface($time);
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
