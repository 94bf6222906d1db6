<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Poll;
use Courant\Internal\Publishers;
use Courant\Internal\Received;
use Courant\Internal\Session;

/**
 * The program of a forked child, which runs the handler for each message from its pipe.
 *
 * @internal
 */
final class HandlerLoop
{
    /** The seconds for which a message is returned if `onFork` fails. */
    private const SETUP_DELAY = 1;

    public function __construct(
        private readonly Session $session,
        private readonly Settings $settings,
        private readonly string $queue,
        private readonly Pipe $pipe,
    ) {
    }

    /**
     * The child ends with SIGKILL, because the destructors of inherited objects would close the
     * parent's database and TLS sessions. A process that the handler forks ends as usual.
     */
    public function run(): void
    {
        $pid = posix_getpid();
        try {
            // This covers `exit` and fatal errors.
            register_shutdown_function(static fn () => posix_getpid() === $pid && self::end($pid));
            self::ignoreSignals($pid);
            mt_srand();
            $isReady = $this->setUp();
            while (($frame = $this->next()) !== null) {
                ['message' => $json, 'features' => $features] = $frame;
                $received = new Received($json, $this->queue, $this->pipe, $features);
                $verdict = $isReady
                    ? Invoker::invoke($this->session, $this->settings->handler, $received)
                    : Verdict::giveBack(self::SETUP_DELAY);
                if (posix_getpid() !== $pid) {
                    return;
                }
                $this->pipe->write([
                    'verdict' => get_object_vars($verdict),
                    'void' => $received->void && !$received->committed,
                    'replace' => !$isReady || self::isConnectionError($received->error),
                ]);
            }
        } catch (\Throwable $error) {
            $this->session->warn("a handler's process failed: $error");
        } finally {
            self::end($pid);
        }
    }

    /** After the child has ended, nothing can find its subprocesses, so it kills them first. */
    private static function end(int $pid): void
    {
        try {
            if (posix_getpid() === $pid) {
                // The handler may have exhausted the memory limit.
                function_exists('ini_set') && ini_set('memory_limit', '-1');
                ProcessTree::killDescendants();
            }
        } finally {
            posix_kill(posix_getpid(), SIGKILL);
        }
    }

    /** A terminal or a service manager signals all processes, but the worker decides. */
    private static function ignoreSignals(int $pid): void
    {
        $handler = static function (int $signal) use ($pid): void {
            // PHP has no fork hook in which the handler's own children could restore the default.
            if (posix_getpid() !== $pid) {
                pcntl_signal($signal, SIG_DFL);
                posix_kill(posix_getpid(), $signal);
            }
        };
        pcntl_signal(SIGTERM, $handler);
        pcntl_signal(SIGINT, $handler);
        pcntl_async_signals(true);
    }

    private function setUp(): bool
    {
        try {
            Publishers::flushAfter($this->session, fn () => $this->settings->onFork?->__invoke());
            return true;
        } catch (\Throwable $error) {
            $this->session->warn("onFork failed, so a message returns to $this->queue: $error");
            // The pause limits the rate of new processes.
            sleep(self::SETUP_DELAY);
            return false;
        }
    }

    /** @return ?array<string, mixed> The frame of the next message, unless the worker has ended. */
    private function next(): ?array
    {
        while (!$this->pipe->closed) {
            $frame = $this->pipe->read();
            // Other frames can arrive after their handler has returned.
            if (isset($frame['message'])) {
                return $frame;
            }
            if ($frame === null && !$this->pipe->closed) {
                $poll = new Poll();
                $this->pipe->watch($poll);
                $poll->wait();
            }
        }
        return null;
    }

    /** These drivers never reconnect, so every later job of the process would fail too. */
    private static function isConnectionError(?\Throwable $error): bool
    {
        return match (true) {
            $error === null => false,
            $error instanceof \PDOException
                => preg_match('/^(08|57P|HY000|\d{1,4}$)/', (string) $error->getCode()) === 1,
            $error instanceof \mysqli_sql_exception, $error instanceof \RedisException => true,
            default => self::isConnectionError($error->getPrevious()),
        };
    }
}
