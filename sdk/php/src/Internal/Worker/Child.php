<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\CancelReason;
use Courant\Internal\Clock;
use Courant\Internal\Poll;
use Courant\Internal\Quiet;
use Courant\Internal\Received;
use Courant\Internal\Session;

/**
 * A forked process that runs one handler after another. It is canceled through its pipe, because a
 * signal would interrupt the handler's system calls.
 *
 * @internal
 */
final class Child
{
    /** The seconds between the cancellation of a handler and the end of its process. */
    private const PATIENCE = 2;

    /** @var array<int, Pipe> The parent's ends of all pipes, by process ID. */
    private static array $pipes = [];

    public ?Claim $claim = null;
    public bool $alive = true;
    private readonly int $pid;
    private readonly Pipe $pipe;
    private float $killAt = INF;

    public function __construct(
        private readonly Session $session,
        private readonly Settings $settings,
        private readonly string $queue,
    ) {
        $pair = Quiet::call(
            static fn () => stream_socket_pair(STREAM_PF_UNIX, STREAM_SOCK_STREAM, 0),
        );
        $this->pid = $pair === false ? -1 : Quiet::call(pcntl_fork(...));
        if ($this->pid < 0) {
            throw new \RuntimeException('cannot start a process for a handler: ' . Quiet::$warning);
        }
        fclose($pair[$this->pid === 0 ? 0 : 1]);
        $this->pipe = new Pipe($pair[$this->pid === 0 ? 1 : 0]);
        if ($this->pid === 0) {
            $this->serve();
        }
        self::$pipes[$this->pid] = $this->pipe;
    }

    public function start(Claim $claim): void
    {
        $this->pipe->write(['message' => $claim->json]);
        [$this->claim, $this->killAt, $claim->json] = [$claim, INF, []];
        $claim->giveUp = Clock::now() + $this->settings->timeout;
    }

    public function cancel(CancelReason $reason): void
    {
        if ($this->claim === null) {
            return;
        }
        if ($this->claim->canceled === null) {
            $this->claim->canceled = $reason;
            $this->pipe->write(['cancel' => $reason->value]);
        }
        // A lost lease alone is not worth the damage of a kill.
        if ($reason !== CancelReason::LeaseLost) {
            $this->killAt = min($this->killAt, Clock::now() + self::PATIENCE);
        }
    }

    /** Collects the handler's verdict, and enforces its deadlines. */
    public function advance(): void
    {
        $frame = $this->pipe->read();
        if ($frame !== null) {
            $this->finish(new Verdict(...$frame));
        } elseif ($this->pipe->closed || Clock::now() >= $this->killAt || $this->hasExited()) {
            $this->kill();
        } elseif ($this->claim !== null && Clock::now() >= $this->claim->giveUp) {
            $this->cancel(CancelReason::Timeout);
        } elseif ($this->claim?->lost) {
            $this->cancel(CancelReason::LeaseLost);
        }
    }

    public function watch(Poll $poll): void
    {
        $this->pipe->watch($poll);
        $poll->until($this->killAt < INF ? $this->killAt : $this->claim?->giveUp ?? INF);
    }

    public function kill(): void
    {
        if ($this->alive && !$this->hasExited()) {
            posix_kill($this->pid, SIGKILL);
            pcntl_waitpid($this->pid, $status);
        }
        $this->alive = false;
        $this->pipe->close();
        unset(self::$pipes[$this->pid], $status);
        if ($this->claim !== null) {
            $reason = $this->claim->canceled?->value ?? "the handler's process ended unexpectedly";
            $this->session->warn("message {$this->claim->id} in $this->queue failed: $reason");
            $this->finish(Verdict::nack($reason, $this->claim->attempt));
        }
    }

    /** A process that the handler started can keep the pipe open, so its end is not enough. */
    private function hasExited(): bool
    {
        $this->alive = $this->alive && pcntl_waitpid($this->pid, $status, WNOHANG) === 0;
        unset($status);
        return !$this->alive;
    }

    private function finish(Verdict $verdict): void
    {
        $interrupted = $this->claim->canceled === CancelReason::Shutdown
            && $verdict->action === 'nack';
        $this->claim->verdict = $interrupted ? Verdict::giveBack() : $verdict;
        [$this->claim, $this->killAt] = [null, INF];
    }

    /**
     * The child ends with SIGKILL, because the destructors of inherited objects would close the
     * parent's database and TLS sessions.
     */
    private function serve(): void
    {
        $end = static fn (): bool => posix_kill(posix_getpid(), SIGKILL);
        try {
            // This covers `exit` and fatal errors.
            register_shutdown_function($end);
            // A terminal or a service manager signals all processes, but the parent decides.
            pcntl_signal(SIGTERM, static fn () => null);
            pcntl_signal(SIGINT, static fn () => null);
            array_map(static fn (Pipe $pipe) => $pipe->close(), self::$pipes);
            mt_srand();
            $this->settings->onFork?->__invoke();
            while (!$this->pipe->closed) {
                $this->serveOne();
            }
        } catch (\Throwable $error) {
            $this->session->warn("a handler's process failed: $error");
        } finally {
            $end();
        }
    }

    private function serveOne(): void
    {
        $frame = $this->pipe->read();
        // A cancellation can arrive after its handler has returned.
        if (isset($frame['message'])) {
            $received = new Received($frame['message'], $this->queue, $this->pipe);
            $verdict = Invoker::invoke($this->session, $this->settings->handler, $received);
            $this->pipe->write(get_object_vars($verdict));
        } elseif ($frame === null && !$this->pipe->closed) {
            $poll = new Poll();
            $this->pipe->watch($poll);
            $poll->wait();
        }
    }
}
