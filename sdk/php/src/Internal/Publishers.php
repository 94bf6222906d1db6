<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\CourantException;
use Courant\Publisher;
use Courant\WhenFull;

/**
 * Tracks the publishers that a forked handler uses, because its process runs no destructors.
 *
 * @internal
 */
final class Publishers
{
    /** The seconds to wait for a publisher whose user prefers dropping messages to waiting. */
    private const LOSSY_WAIT = 1;

    /** @var ?\WeakMap<Publisher, WhenFull> */
    private static ?\WeakMap $used = null;

    public static function track(): void
    {
        self::$used = new \WeakMap();
    }

    public static function add(Publisher $publisher, WhenFull $whenFull): void
    {
        self::$used?->offsetSet($publisher, $whenFull);
    }

    /**
     * Flushes them all. The worker's timeout limits the wait.
     *
     * @throws CourantException The first failure of a publisher that may not drop messages.
     */
    public static function flush(Session $session): void
    {
        $first = null;
        foreach (self::$used ?? [] as $publisher => $whenFull) {
            $isLossy = $whenFull === WhenFull::DropNew || $whenFull === WhenFull::DropOld;
            try {
                $publisher->flush($isLossy ? self::LOSSY_WAIT : INF);
            } catch (CourantException $error) {
                $session->warn("a handler's publisher failed: {$error->getMessage()}");
                $first ??= $isLossy ? null : $error;
            }
        }
        if ($first !== null) {
            throw $first;
        }
    }
}
