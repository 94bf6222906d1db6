<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Exception\DecodeException;

/**
 * Builds an object from a decoded map, through its constructor and then its properties.
 *
 * @internal
 */
final class Hydrator
{
    /**
     * @template T of object
     * @param class-string<T> $class
     * @return T
     */
    public static function build(string $class, mixed $value): object
    {
        $reflection = new \ReflectionClass($class);
        if (!is_array($value) || $value !== [] && array_is_list($value)) {
            throw new DecodeException("cannot decode the payload as $class: it is not a map");
        }
        if ($reflection->name === \stdClass::class) {
            return (object) $value;
        }
        $parameters = $reflection->getConstructor()?->getParameters() ?? [];
        try {
            $arguments = [];
            foreach ($parameters as $parameter) {
                $name = $parameter->name;
                if (array_key_exists($name, $value)) {
                    $arguments[$name] = self::convert($parameter, $value[$name]);
                }
            }
            $object = new $class(...$arguments);
            self::fill($object, array_diff_key($value, $arguments), $parameters === []);
            return $object;
        } catch (\TypeError | \ValueError | \InvalidArgumentException $error) {
            $location = '/(, called)? in ' . preg_quote(__FILE__, '/') . ' on line \d+/';
            $cause = preg_replace($location, '', $error->getMessage());
            throw new DecodeException("cannot decode the payload as $class: $cause", 0, $error);
        }
    }

    /**
     * @param array<mixed> $entries
     * @param bool $isBare Whether the constructor has no parameters.
     */
    private static function fill(object $object, array $entries, bool $isBare): void
    {
        foreach (Fields::all($object, $isBare) as $name => $property) {
            $isSet = $property->isInitialized($object);
            if (!array_key_exists($name, $entries)) {
                if ($isBare && !$isSet && $property->isPublic()) {
                    $property->getType()?->allowsNull()
                        ? Fields::assign($object, $property, null)
                        : throw new \ValueError("it lacks the entry \"$name\"");
                }
            } elseif (!$isSet || Fields::isReplaceable($object, $property)) {
                Fields::assign($object, $property, self::convert($property, $entries[$name]));
            }
        }
    }

    /** Builds the date, enum or object that a parameter or property requires. */
    private static function convert(\Reflector $target, mixed $value): mixed
    {
        $type = ltrim((string) $target->getType(), '?');
        $type = $type === 'self' ? $target->getDeclaringClass()->name : $type;
        return match (true) {
            // After `withBigIntAsString`, a codec also returns a large float as its digits.
            is_string($value) && preg_match('/^-?\d{19,}$/D', $value) === 1
                && array_intersect(['float', 'string'], explode('|', $type)) === ['float']
                => (float) $value,
            // Go writes a nil slice or map as null.
            $value === null && (string) $target->getType() === 'array' => [],
            $target->getType() instanceof \ReflectionUnionType => self::union($type, $value),
            $value === null, !$target->getType() instanceof \ReflectionNamedType,
            $target->getType()->isBuiltin() => $value,
            default => self::instance($type, $value),
        };
    }

    private static function instance(string $type, mixed $value): mixed
    {
        return match (true) {
            $value instanceof $type => $value,
            is_a($type, \DateTimeInterface::class, true) => self::time($type, $value),
            is_a($type, \BackedEnum::class, true) => $type::from($value),
            is_array($value) && (new \ReflectionClass($type))->isInstantiable()
                => self::build($type, $value),
            default => $value,
        };
    }

    /** Chooses the class that loses the fewest entries, and then the one that adds the fewest. */
    private static function union(string $union, mixed $value): mixed
    {
        [$types, $best, $least] = [explode('|', $union), $value, [INF, INF]];
        if (in_array(get_debug_type($value), $types, true)) {
            return $value;
        }
        foreach (array_filter($types, class_exists(...)) as $type) {
            try {
                $match = self::instance($type, $value);
            } catch (DecodeException | \TypeError | \ValueError) {
                continue;
            }
            $fields = is_object($match) ? iterator_to_array(Fields::all($match, true)) : [];
            $cost = [count(array_diff_key((array) $value, $fields)), count($fields)];
            if (is_object($match) && $cost < $least) {
                [$best, $least] = [$match, $cost];
            }
        }
        return $best;
    }

    private static function time(string $type, mixed $value): object
    {
        $value = $value instanceof \DateTimeInterface ? $value->format('Y-m-d\TH:i:s.up') : $value;
        $pattern = '/^\d{4}-\d\d-\d\d(T\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)?)?$/iD';
        $isTime = is_string($value) && preg_match($pattern, $value) === 1;
        // Python writes a date or a naive time without an offset.
        $time = $isTime ? date_create_immutable($value, new \DateTimeZone('UTC')) : false;
        if ($time === false || \DateTimeImmutable::getLastErrors() !== false) {
            throw new \ValueError("the value for a $type is not an RFC 3339 time");
        }
        return interface_exists($type) ? $time : $type::createFromInterface($time);
    }
}
