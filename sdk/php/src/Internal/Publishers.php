<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\TimeoutException;
use Courant\Publisher;
use Courant\Reject;
use Courant\WhenFull;

/**
 * Tracks the publishers that a handler uses, so that its message is acked only after theirs.
 *
 * The references are weak, so that a local publisher flushes and closes its connections at the end
 * of its scope. Its destructor reports a failure here.
 *
 * @internal
 */
final class Publishers
{
    /** The seconds to wait for a publisher whose user prefers dropping messages to waiting. */
    private const LOSSY_WAIT = 1;
    /** The seconds to wait if no ack or reject depends on the result. */
    private const SHORT_WAIT = 3;

    private static ?self $current = null;

    /** @var \WeakMap<Publisher, bool> Whether each publisher may drop messages. */
    private readonly \WeakMap $used;
    private ?\Throwable $failure = null;

    private function __construct()
    {
        $this->used = new \WeakMap();
    }

    /**
     * Calls a function and flushes the publishers that it has used, also if it throws. A `Reject`
     * is thrown again, unless messages are unconfirmed or have met a temporary error.
     *
     * @return ?\Throwable The first failure of a publisher that may not drop messages.
     */
    public static function flushAfter(
        Session $session,
        \Closure $function,
        float $wait = self::SHORT_WAIT,
    ): ?\Throwable {
        [$outer, $limit] = [self::$current, min($wait, self::SHORT_WAIT)];
        $scope = self::$current = new self();
        $reject = null;
        try {
            $function();
            $limit = $wait;
        } catch (Reject $reject) {
            $limit = $wait;
        } finally {
            self::flush($session, $limit);
            self::$current = $outer;
        }
        $failure = $scope->failure;
        $mustRepeat = $failure instanceof TimeoutException || Trouble::explains($failure);
        return $reject === null || $mustRepeat ? $failure : throw $reject;
    }

    /** Flushes the publishers before a transaction acks a job, and throws their first failure. */
    public static function flushNow(Session $session, float $wait): void
    {
        if (self::$current !== null) {
            self::flush($session, $wait);
        }
        if (self::$current?->failure !== null) {
            throw self::$current->failure;
        }
    }

    public static function add(Publisher $publisher, WhenFull $whenFull): void
    {
        $isLossy = $whenFull === WhenFull::DropNew || $whenFull === WhenFull::DropOld;
        self::$current?->used->offsetSet($publisher, $isLossy);
    }

    public static function fail(Publisher $publisher, \Throwable $error): void
    {
        if ((self::$current?->used[$publisher] ?? null) === false) {
            self::$current->failure = Trouble::prevailing(self::$current->failure, $error);
        }
    }

    private static function flush(Session $session, float $wait): void
    {
        foreach (self::$current->used as $publisher => $isLossy) {
            try {
                $publisher->flush($isLossy ? self::LOSSY_WAIT : $wait);
            } catch (\Throwable $error) {
                $session->warn("a handler's publisher failed: {$error->getMessage()}");
                self::fail($publisher, $error);
            }
        }
    }
}
