<?php

declare(strict_types=1);

namespace Courant\Codec;

/**
 * Lists and sets the properties of an object that a payload can fill.
 *
 * @internal
 */
final class Fields
{
    /** @return iterable<string, \ReflectionProperty> */
    public static function all(object $object, bool $withPrivate): iterable
    {
        $properties = (new \ReflectionClass($object))->getProperties();
        foreach (class_parents($object) as $name) {
            $parent = new \ReflectionClass($name);
            array_push($properties, ...$parent->getProperties(\ReflectionProperty::IS_PRIVATE));
        }
        foreach ($properties as $property) {
            $isStored = !$property->isStatic()
                && $property->getDeclaringClass()->isUserDefined()
                && (PHP_VERSION_ID < 80400 || !$property->isVirtual());
            if ($isStored && ($withPrivate || $property->isPublic())) {
                yield $property->name => $property;
            }
        }
    }

    /** A constructor owns the values that it has changed, and those that are not public. */
    public static function isReplaceable(object $object, \ReflectionProperty $property): bool
    {
        return !method_exists($object, '__construct')
            || $property->isPublic() && $property->hasDefaultValue()
            && $property->getValue($object) === $property->getDefaultValue();
    }

    /** Unlike `setValue`, an assignment obeys strict types. */
    public static function assign(object $object, \ReflectionProperty $to, mixed $value): void
    {
        $assign = static fn (): mixed => $object->{$to->name} = $value;
        $assign->bindTo(null, $to->class)->__invoke();
    }
}
