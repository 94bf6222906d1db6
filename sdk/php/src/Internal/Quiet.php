<?php

declare(strict_types=1);

namespace Courant\Internal;

/**
 * Calls PHP's stream functions without passing their warnings to the application's error handler.
 *
 * @internal
 */
final class Quiet
{
    /** The first warning of the latest call. */
    public static string $warning = '';

    /**
     * @template T
     * @param \Closure(): T $call
     * @return T
     */
    public static function call(\Closure $call): mixed
    {
        self::$warning = '';
        set_error_handler(static function (int $level, string $text): bool {
            if (self::$warning === '' && ($level & (E_WARNING | E_NOTICE)) !== 0) {
                self::$warning = preg_replace(['/^\w+\(.*?\): /', '/\s+/'], ['', ' '], $text);
            }
            return true;
        });
        try {
            return $call();
        } finally {
            restore_error_handler();
        }
    }
}
