<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Exception\BrokerException;
use Courant\Exception\ConnectionException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Clock;
use Courant\Internal\Poll;
use Courant\Internal\Trouble;

/**
 * Makes blocking requests, and repeats them while the broker is unavailable.
 *
 * @internal
 */
final class Transport
{
    /** @var list<string> The features in the latest response. */
    public array $features = [];
    private readonly Connection $connection;

    public function __construct(private readonly Endpoint $endpoint)
    {
        $this->connection = new Connection($endpoint);
    }

    /** Verifies the credentials. This tries each address once, unless the broker is unavailable. */
    public function greet(): void
    {
        $deadline = Clock::now() + $this->endpoint->options->timeout;
        $untried = count($this->endpoint->addresses);
        for ($attempt = 1;; $attempt++) {
            $this->connect($deadline);
            try {
                $this->exchange(new Request('GET', '/v1/me'), $deadline);
                return;
            } catch (ConnectionException $error) {
                // A proxy accepts connections even if its broker is down.
                if (--$untried === 0) {
                    throw new ConnectionException($error->getMessage(), previous: $error);
                }
            } catch (BrokerException $error) {
                if (!$error->isUnavailable() || !self::pause($attempt, $deadline)) {
                    throw $error;
                }
            } finally {
                Trouble::$job?->endStall();
            }
        }
    }

    /**
     * @param bool $repeatable Whether the request can be sent again if its outcome is unknown.
     * @return array<string, mixed>
     * @throws BrokerException|ConnectionException|TimeoutException
     */
    public function call(Request $request, bool $repeatable = true, ?float $timeout = null): array
    {
        $deadline = Clock::now() + ($timeout ?? $this->endpoint->options->timeout);
        [$unknown, $last, $attempt] = [false, null, 0];
        do {
            try {
                return $this->exchange($request, $deadline);
            } catch (TimeoutException $error) {
                $unknown = $unknown || $error->unknown;
                break;
            } catch (ConnectionException $last) {
                $unknown = $unknown || $last->unknown;
                if ($unknown && !$repeatable) {
                    Trouble::$job?->endStall();
                    throw $last;
                }
            } catch (BrokerException $last) {
                if (!$last->isUnavailable()) {
                    throw $last;
                }
            }
            Trouble::$job?->noteStall();
        } while (self::pause(++$attempt, $deadline));
        Trouble::$job?->endStall();
        $outcome = $unknown ? 'it may or may not have been applied' : 'it was not applied';
        $problem = "the request timed out, and $outcome";
        throw Trouble::blame(new TimeoutException($problem, $unknown, $last));
    }

    private function connect(float $deadline): void
    {
        if ($this->connection->response !== null) {
            // An exception from a signal handler has interrupted the previous request.
            $this->connection->close();
        }
        while (!$this->connection->isReady()) {
            $this->await($deadline);
        }
    }

    /** @return array<string, mixed> */
    private function exchange(Request $request, float $deadline): array
    {
        $this->connect($deadline);
        $this->connection->send($request);
        $due = Clock::now() + $request->wait;
        try {
            while (($response = $this->connection->receive()) === null) {
                Trouble::noteWait($due);
                $this->await($deadline);
            }
        } catch (ConnectionException $error) {
            return $this->connection->renewal->needsRepeat
                ? $this->exchange($request, $deadline)
                : throw $error;
        }
        Trouble::$job?->endStall();
        [$json, $this->features] = [$response->json(), $response->features];
        if (isset($json['outcomes'][0]['number'])) {
            throw Response::error($json['outcomes'][0]);
        }
        return $json;
    }

    private function await(float $deadline): void
    {
        if (Clock::now() >= $deadline) {
            $unknown = $this->connection->hasSent();
            $this->connection->close();
            throw new TimeoutException('the broker did not respond in time', $unknown);
        }
        $this->connection->await($deadline);
    }

    /** Waits before a retry, and returns whether there is time for one. */
    private static function pause(int $attempt, float $deadline): bool
    {
        (new Poll())->wait(min(Clock::now() + Clock::backoff($attempt), $deadline));
        return Clock::now() < $deadline;
    }
}
