<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\ConfigException;
use Courant\Message;

/**
 * Composes a worker's middleware and its handler into one function.
 *
 * @internal
 */
final class Chain
{
    /**
     * @param array<mixed> $middleware The first is the outermost.
     * @return \Closure(Message): mixed
     * @throws ConfigException
     */
    public static function compose(array $middleware, \Closure $handler): \Closure
    {
        $next = static fn (Message $message): mixed
            => self::checked($handler($message), 'the handler');
        foreach (array_reverse($middleware) as $each) {
            $outer = self::validated($each);
            $next = static fn (Message $message): mixed
                => self::checked($outer($message, $next), 'a middleware');
        }
        return $next;
    }

    private static function validated(mixed $middleware): \Closure
    {
        if (!is_callable($middleware)) {
            $type = get_debug_type($middleware);
            throw new ConfigException("invalid worker: a middleware must be callable, not $type");
        }
        if ((new \ReflectionFunction($middleware(...)))->isGenerator()) {
            throw new ConfigException(
                'invalid worker: a middleware is a generator: replace yield with $next($message)',
            );
        }
        return $middleware(...);
    }

    /** Each result is checked where it arises, because a middleware need not pass it on. */
    private static function checked(mixed $result, string $what): mixed
    {
        if ($result instanceof \Generator) {
            throw new \TypeError(
                "$what returned a generator, which did not run: iterate it in $what",
            );
        }
        return $result;
    }
}
