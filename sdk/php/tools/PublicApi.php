<?php

declare(strict_types=1);

namespace Courant\Tools;

/** Lists every class and member that is not marked as internal, one signature per line. */
final class PublicApi
{
    /** @return list<string> */
    public static function lines(): array
    {
        [$source, $lines] = [dirname(__DIR__) . '/src', []];
        foreach ([...glob("$source/*.php"), ...glob("$source/*/*.php")] as $path) {
            $name = 'Courant' . strtr(substr($path, strlen($source), -4), '/', '\\');
            $class = new \ReflectionClass($name);
            foreach (self::isInternal($class) ? [] : self::describe($class) as $line) {
                $lines[] = "$name: " . trim($line);
            }
        }
        sort($lines);
        return $lines;
    }

    /** @return iterable<string> */
    private static function describe(\ReflectionClass $class): iterable
    {
        // A new method would break the classes that implement an interface.
        yield $class->isInterface()
            ? 'interface of ' . implode(', ', array_column($class->getMethods(), 'name'))
            : self::modifiers($class) . ' class';
        if ($class->isEnum()) {
            yield 'enum of ' . implode(', ', array_column($class->name::cases(), 'name'));
        }
        foreach (class_parents($class->name) + class_implements($class->name) as $parent) {
            yield "is a $parent";
        }
        $members = [
            ...$class->getReflectionConstants(),
            ...$class->getProperties(),
            ...$class->getMethods(),
        ];
        foreach ($members as $member) {
            $isOurs = $member->getDeclaringClass()->isUserDefined();
            if ($isOurs && !$member->isPrivate() && !self::isInternal($member)) {
                yield self::modifiers($member) . ' ' . self::signature($member);
            }
        }
    }

    private static function signature(\Reflector $member): string
    {
        if ($member instanceof \ReflectionProperty) {
            return "{$member->getType()} \$$member->name";
        }
        if ($member instanceof \ReflectionClassConstant) {
            $value = $member->getValue();
            return "const $member->name = " . json_encode($value->value ?? $value->name ?? $value);
        }
        $parameters = preg_replace('/^.*?> (.*) \]$/s', '$1', $member->getParameters());
        return "$member->name(" . implode(', ', $parameters) . ") {$member->getReturnType()}";
    }

    private static function modifiers(\Reflector $item): string
    {
        // PHP 8.4 adds a modifier to every readonly property.
        $names = \Reflection::getModifierNames($item->getModifiers());
        return implode(' ', array_diff($names, ['protected(set)']));
    }

    private static function isInternal(\Reflector $item): bool
    {
        return str_contains((string) $item->getDocComment(), '@internal');
    }
}
