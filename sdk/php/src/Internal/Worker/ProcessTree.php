<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Quiet;

/**
 * Kills a process and its descendants. A process group for each handler would be simpler, but its
 * processes would survive when a service manager kills the worker's group.
 *
 * @internal
 */
final class ProcessTree
{
    public static function kill(int $root): void
    {
        $all = [];
        // A stopped process cannot start others, and remains the parent of its children.
        for ($new = [$root]; $new !== [];) {
            $stopped = array_filter($new, static fn (int $pid): bool => posix_kill($pid, SIGSTOP));
            array_push($all, ...$stopped);
            $new = array_keys(array_intersect(self::parents(), $stopped));
        }
        array_map(static fn (int $pid): bool => posix_kill($pid, SIGKILL), array_reverse($all));
    }

    /** @return array<int, int> The ID of each process's parent, by process ID. */
    private static function parents(): array
    {
        $read = static fn (string $path) => Quiet::call(static fn () => file_get_contents($path));
        $lines = array_map($read, Quiet::call(static fn () => glob('/proc/[0-9]*/stat')) ?: []);
        if ($lines === [] && function_exists('exec')) {
            exec('ps -A -o pid= -o ppid= 2>/dev/null', $lines);
        }
        $parents = [];
        foreach ($lines as $line) {
            if (preg_match('/^ *(\d+) +(?:\(.*\) \S )?(\d+)/s', (string) $line, $match) === 1) {
                $parents[(int) $match[1]] = (int) $match[2];
            }
        }
        return $parents;
    }
}
