<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\BrokerException;
use Courant\Exception\ConnectionException;
use Courant\Exception\Retry;
use Courant\Internal\Clock;
use Courant\Internal\Http\Connection;
use Courant\Internal\Http\Request;
use Courant\Internal\Poll;
use Courant\Internal\Session;

/**
 * A connection of a worker, which backs off after a temporary failure.
 *
 * @internal
 */
final class Channel
{
    /** The seconds for which a login that used to work is retried, in case the user returns. */
    private const LOGIN_PATIENCE = 15;
    private const LOGIN_ERRORS = [BrokerException::BAD_CREDENTIALS, 304];

    public readonly Connection $connection;
    private int $failures = 0;
    private float $retryAt = 0;
    private bool $connecting = false;
    private ?float $rejectedAt = null;

    public function __construct(private readonly Session $session)
    {
        $this->connection = new Connection($session->endpoint);
    }

    public function isBusy(): bool
    {
        return $this->connection->response !== null;
    }

    public function isFailing(): bool
    {
        return $this->failures > 0;
    }

    /** Whether `send` can be called. This connects if necessary. */
    public function isReady(): bool
    {
        if ($this->isBusy() || Clock::now() < $this->retryAt) {
            return false;
        }
        try {
            $this->connecting = !$this->connection->isReady();
            return !$this->connecting;
        } catch (ConnectionException $error) {
            $this->backOff($error);
            return false;
        }
    }

    public function send(Request $request): void
    {
        $this->connection->send($request);
    }

    /**
     * Returns the response once it has arrived. After a temporary failure, the channel is no longer
     * busy, and there is no response.
     *
     * @return ?array<string, mixed>
     * @throws BrokerException
     */
    public function receive(): ?array
    {
        try {
            $json = $this->isBusy() ? $this->connection->receive()?->json() : null;
            if ($json !== null) {
                [$this->failures, $this->rejectedAt] = [0, null];
                $this->session->hasLoggedIn = true;
            }
            return $json;
        } catch (ConnectionException | BrokerException $error) {
            if ($this->waitsForLogin($error)) {
                return null;
            }
            if ($error instanceof BrokerException && $error->retry !== Retry::Later) {
                $this->retryAt = Clock::now() + Clock::backoff(++$this->failures);
                throw $error;
            }
            $this->backOff($error);
            return null;
        }
    }

    /** @param bool $wanted Whether the caller has a request to send. */
    public function watch(Poll $poll, bool $wanted): void
    {
        if ($this->isBusy() || $wanted && $this->connecting) {
            $this->connection->watch($poll);
        } elseif ($wanted) {
            $poll->until($this->retryAt);
        }
    }

    private function waitsForLogin(\Throwable $error): bool
    {
        if (!in_array($error->getCode(), self::LOGIN_ERRORS, true)) {
            return false;
        }
        $this->rejectedAt ??= Clock::now();
        $waited = Clock::now() - $this->rejectedAt;
        if (!$this->session->hasLoggedIn || $waited >= self::LOGIN_PATIENCE) {
            return false;
        }
        $this->backOff($error);
        $this->retryAt = Clock::now() + 1;
        return true;
    }

    private function backOff(\Throwable $error): void
    {
        if (++$this->failures === 1) {
            $this->session->warn("the worker is reconnecting: {$error->getMessage()}");
        }
        $this->retryAt = Clock::now() + Clock::backoff($this->failures);
        $this->connecting = false;
    }
}
