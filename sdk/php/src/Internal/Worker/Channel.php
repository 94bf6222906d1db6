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
    /** The seconds for which a user, a permission or a queue that used to exist can be missing. */
    private const PATIENCE = 15;
    private const LOGIN_ERRORS = [BrokerException::BAD_CREDENTIALS, 303, 304];
    private const ACCESS_ERRORS = [BrokerException::NOT_ALLOWED, 204];

    public readonly Connection $connection;
    /** @var list<string> The features in the latest response. */
    public array $features = [];
    private int $failures = 0;
    /** @var array<string, true> The causes that were logged since the last success. */
    private array $reported = [];
    private float $retryAt = 0;
    private bool $connecting = false;
    private ?float $rejectedAt = null;

    /** @param bool $hasWorked Whether the worker is known to have had access to its queue. */
    public function __construct(private readonly Session $session, private bool $hasWorked)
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

    /** Whether the latest request has succeeded. */
    public function isWorking(): bool
    {
        return $this->hasWorked && $this->failures === 0;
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
            $response = $this->isBusy() ? $this->connection->receive() : null;
            $json = $response?->json();
            if ($json !== null) {
                [$this->failures, $this->rejectedAt, $this->hasWorked] = [0, null, true];
                [$this->reported, $this->features] = [[], $response->features];
                $this->session->hasLoggedIn = true;
            }
            return $json;
        } catch (ConnectionException | BrokerException $error) {
            if ($error instanceof BrokerException && $this->waitsAfter($error)) {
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

    /** Schedules a retry and returns true if a reload or a deploy may soon remove the cause. */
    public function waitsAfter(BrokerException $error): bool
    {
        if (!$this->mayPass($error)) {
            return false;
        }
        $this->rejectedAt ??= Clock::now();
        if (Clock::now() - $this->rejectedAt >= self::PATIENCE) {
            return false;
        }
        $this->backOff($error);
        $this->retryAt = Clock::now() + 1;
        return true;
    }

    private function mayPass(BrokerException $error): bool
    {
        if ($error->number === BrokerException::NO_SUCH_QUEUE) {
            // A queue that disappears while the worker is connected was deleted on purpose.
            return $this->hasWorked && $this->isFailing() && !$this->session->canDeclare($error);
        }
        return in_array($error->number, self::LOGIN_ERRORS, true)
            ? $this->session->hasLoggedIn
            : $this->hasWorked && in_array($error->number, self::ACCESS_ERRORS, true);
    }

    private function backOff(\Throwable $error): void
    {
        // Numbers such as sizes can differ between attempts that fail for the same reason.
        $cause = preg_replace('/\d+/', '', $error->getMessage());
        if (!isset($this->reported[$cause])) {
            $this->reported[$cause] = true;
            $this->session->warn("the worker is reconnecting: {$error->getMessage()}");
        }
        $this->retryAt = Clock::now() + Clock::backoff(++$this->failures);
        $this->connecting = false;
    }
}
