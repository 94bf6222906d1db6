<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\BrokerException;
use Courant\Exception\ConnectionException;
use Courant\Exception\CourantException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Http\Endpoint;

/**
 * Recognizes the temporary errors of the broker, which cost a job no attempt.
 *
 * @internal
 */
final class Trouble
{
    /** The delay of a job that the broker has kept from finishing, in seconds. */
    public const DELAY = 5;
    /** The seconds before a rejected commit is sent again. */
    private const PAUSE = 0.5;
    /** A handler that has waited this long for a response is not to blame for its timeout. */
    public const STALLED_AFTER = 0.5;
    /** The errors of a full queue or namespace. */
    private const FULL = [403, 608, 612];
    /** The errors of a broker that is stopping or is changing its leader. */
    private const CHANGING = [700, 701, 705, 709, 710];

    /** The message whose handler this process is running. */
    public static ?Received $job = null;
    /** The broker and namespace of that message. */
    public static ?Endpoint $source = null;
    /** @var ?\WeakMap<CourantException, true> */
    private static ?\WeakMap $blamed = null;

    /** Marks a timeout or a full publisher as the broker's fault. */
    public static function blame(CourantException $error): CourantException
    {
        self::$blamed ??= new \WeakMap();
        self::$blamed[$error] = true;
        return $error;
    }

    /** @return array<string, string> The parameter that marks messages as a job's output. */
    public static function query(Endpoint $to): array
    {
        return self::$source?->sharesQueuesWith($to) ? ['job_queue' => self::$job->queue] : [];
    }

    /** Notes that the broker has yet to send a response that has been due since then. */
    public static function noteWait(float $since): void
    {
        if (Clock::now() - $since >= self::STALLED_AFTER) {
            self::$job?->noteStall();
        }
    }

    public static function explains(?\Throwable $error): bool
    {
        return match (true) {
            $error === null => false,
            $error instanceof ConnectionException, isset(self::$blamed[$error]) => true,
            $error instanceof BrokerException => $error->isUnavailable()
                || in_array($error->number, [...self::FULL, ...self::CHANGING], true),
            default => self::explains($error->getPrevious()),
        };
    }

    /** Whether a lane's last attempt met an alarm or had no connection. */
    public static function obstructs(Lane $lane): bool
    {
        return $lane->problem instanceof ConnectionException
            || $lane->problem instanceof BrokerException && $lane->problem->isUnavailable();
    }

    /** A permanent error does not keep a job from being rejected, but a temporary one must. */
    public static function prevailing(?\Throwable $first, \Throwable $next): \Throwable
    {
        $takesPrecedence = self::$job !== null && self::explains($next) && !self::explains($first);
        return $takesPrecedence ? $next : $first ?? $next;
    }

    /**
     * Repeats the commit of a job during an alarm, and for `$timeout` seconds at a full queue.
     *
     * @template T
     * @param \Closure(): T $commit
     * @return T
     */
    public static function outwait(Received $job, float $timeout, \Closure $commit): mixed
    {
        $deadline = Clock::now() + $timeout;
        do {
            try {
                return $commit();
            } catch (BrokerException $error) {
                $waits = in_array($error->number, self::FULL, true) && Clock::now() < $deadline;
            } catch (TimeoutException $error) {
                $waits = !$error->unknown && $error->getPrevious() instanceof BrokerException;
            }
            // Without a parent process, nothing extends the lease.
            if (!$waits || !$job->hasParent()) {
                break;
            }
            $job->noteStall();
        } while ($job->awaitCancel(self::PAUSE) === null);
        throw $error;
    }
}
