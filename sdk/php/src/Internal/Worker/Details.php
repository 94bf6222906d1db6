<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Clock;

/**
 * Builds the details that can follow the reason of a nack or reject.
 *
 * @internal
 */
final class Details
{
    public const SEPARATOR = "\x1e";
    private const STACK_MAX = 4000;
    private const CHAIN_MAX = 8;
    private const NEXT = "\n\nNext ";

    public static function encode(float $seconds, ?\Throwable $error): string
    {
        $details = [
            'stack' => $error === null ? false : self::stack($error),
            'host' => function_exists('gethostname') ? gethostname() : false,
        ];
        $flags = JSON_INVALID_UTF8_SUBSTITUTE | JSON_UNESCAPED_UNICODE | JSON_UNESCAPED_SLASHES;
        $details = array_filter($details) + ['duration_ms' => Clock::milliseconds($seconds)];
        return self::SEPARATOR . json_encode($details, $flags);
    }

    /** Returns valid UTF-8 of at most `$limit` bytes, which ends with `$mark` if it was cut. */
    public static function cut(string $text, int $limit, string $mark = '…'): string
    {
        $start = substr($text, 0, $limit + 4);
        $text = json_decode(json_encode($start, JSON_INVALID_UTF8_SUBSTITUTE));
        if (strlen($text) <= $limit) {
            return $text;
        }
        $end = $limit - strlen($mark);
        while ((ord($text[$end]) & 0xc0) === 0x80) {
            $end--;
        }
        return substr($text, 0, $end) . $mark;
    }

    /**
     * Follows the format of `Exception::__toString`, which starts with the root cause. That method
     * can be overridden, and prints arguments, which can be secrets.
     */
    private static function stack(\Throwable $error): string
    {
        for ($chain = []; $error !== null; $error = $error->getPrevious()) {
            if (in_array($error, $chain, true)) {
                break;
            }
            array_unshift($chain, $error);
        }
        $parts = array_map(self::describe(...), $chain);
        if (count($parts) > self::CHAIN_MAX) {
            array_splice($parts, self::CHAIN_MAX / 2, count($parts) - self::CHAIN_MAX, '…');
        }
        // Each part gets an equal share, and the short ones leave the rest to the long ones.
        $lengths = array_map(strlen(...), $parts);
        asort($lengths);
        $left = self::STACK_MAX - count($parts) * strlen(self::NEXT);
        foreach (array_keys($lengths) as $done => $index) {
            $parts[$index] = self::cut($parts[$index], intdiv($left, count($parts) - $done));
            $left -= strlen($parts[$index]);
        }
        // JSON needs six bytes for a control character, and the broker drops details above 16 KiB.
        return preg_replace('/[\x00-\x08\x0b-\x1f]/', ' ', implode(self::NEXT, $parts));
    }

    private static function describe(\Throwable $error): string
    {
        // A long message must not displace the innermost frames.
        $text = get_debug_type($error) . ': ' . self::cut($error->getMessage(), 1000)
            . " in {$error->getFile()}:{$error->getLine()}\nStack trace:";
        foreach ($error->getTrace() as $index => $frame) {
            if (($frame['class'] ?? null) === Invoker::class) {
                break;
            }
            $place = isset($frame['file']) ? "$frame[file]($frame[line])" : '[internal function]';
            // The name of an anonymous class continues with a null byte and its file.
            $class = explode("\0", $frame['class'] ?? '')[0] . ($frame['type'] ?? '');
            $text .= "\n#$index $place: $class$frame[function]()";
        }
        return $text;
    }
}
