<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\BrokerException;
use Courant\Exception\ConfigException;
use Courant\Exception\ConnectionException;
use Courant\Exception\Retry;
use Courant\Exception\TimeoutException;
use Courant\Internal\Clock;
use Courant\Internal\Destination;
use Courant\Internal\Http\Connection;
use Courant\Internal\Http\Request;
use Courant\Internal\Poll;
use Courant\Internal\Received;
use Courant\Internal\Session;

/**
 * Receives messages live: at most once, without acks, and only while it is connected. It reconnects
 * by itself, and ends when it is destroyed.
 *
 * @implements \IteratorAggregate<int, Message>
 */
final class Subscription implements \IteratorAggregate
{
    /** The broker sends a comment at this interval. */
    private const HEARTBEAT = 15;
    /** The seconds for which a subscription that has worked is retried after a rejection. */
    private const PATIENCE = 15;

    private readonly Connection $connection;
    private readonly Request $request;
    /** @var \SplQueue<string> */
    private readonly \SplQueue $events;
    private int $failures = 0;
    private float $retryAt = 0;
    private ?\Throwable $problem = null;
    private bool $hasWorked = false;
    private ?float $rejectedAt = null;

    /** @internal */
    public function __construct(
        private readonly Session $session,
        string $from,
        string $key,
        ?float $timeout = null,
    ) {
        $source = new Destination($from);
        if ($source->type === 'queue') {
            throw new ConfigException("cannot subscribe live to $from: use work for a queue");
        }
        $path = '/v1/topics/' . rawurlencode($source->name) . '/events';
        $this->request = new Request('GET', $path, ['key' => $key], wait: self::HEARTBEAT);
        $this->connection = new Connection($session->endpoint);
        $this->events = new \SplQueue();
        $deadline = Clock::now() + ($timeout ?? $session->options->timeout);
        $isOpen = fn (): bool => $this->connection->response?->status === 200;
        if (!$session->declaring([$source], fn (): bool => $this->await($isOpen, $deadline))) {
            throw new TimeoutException("cannot subscribe to $from in time", false, $this->problem);
        }
        $this->hasWorked = true;
    }

    /**
     * Returns the next message, or null after `$timeout` seconds.
     *
     * @throws BrokerException If the subscription cannot be restored.
     */
    public function next(float $timeout = INF): ?Message
    {
        if (!$this->await(fn (): bool => !$this->events->isEmpty(), Clock::now() + $timeout)) {
            return null;
        }
        $json = json_decode($this->events->dequeue(), true, flags: JSON_THROW_ON_ERROR);
        return new Message($this->session, new Received($json));
    }

    /** @return \Generator<int, Message> */
    public function getIterator(): \Generator
    {
        while (($message = $this->next()) !== null) {
            yield $message;
        }
    }

    /** @param \Closure(): bool $condition */
    private function await(\Closure $condition, float $deadline): bool
    {
        while (!$condition()) {
            $progressed = Clock::now() >= $this->retryAt && $this->advance();
            if ($progressed || $condition()) {
                continue;
            }
            if (Clock::now() >= $deadline) {
                return false;
            }
            $poll = new Poll();
            $this->connection->watch($poll);
            $poll->wait(min($deadline, $this->retryAt ?: INF));
        }
        return true;
    }

    /** Returns whether an event or a comment has arrived. */
    private function advance(): bool
    {
        $connection = $this->connection;
        try {
            if ($connection->response === null && $connection->isReady()) {
                $connection->send($this->request);
            }
            $this->retryAt = 0;
            return $connection->response !== null && $this->read();
        } catch (ConnectionException | BrokerException $error) {
            $isRejected = $error instanceof BrokerException && $error->retry !== Retry::Later;
            if ($isRejected && !$this->isPatient()) {
                throw $error;
            }
            $this->problem = $error;
            $this->retryAt = Clock::now() + ($isRejected ? 1 : Clock::backoff(++$this->failures));
            return !$this->events->isEmpty();
        }
    }

    /** A user, a permission or a topic can be missing during a reload or a deploy. */
    private function isPatient(): bool
    {
        return $this->hasWorked
            && Clock::now() - ($this->rejectedAt ??= Clock::now()) < self::PATIENCE;
    }

    private function read(): bool
    {
        $response = $this->connection->response;
        $ended = $this->connection->receive() !== null;
        $this->rejectedAt = $response->status === 200 ? null : $this->rejectedAt;
        $end = $response->status === 200 ? strrpos($response->body, "\n\n") : false;
        if ($end !== false) {
            preg_match_all('/^data: (.*)$/m', substr($response->body, 0, $end), $lines);
            array_map($this->events->enqueue(...), $lines[1]);
            [$response->body, $this->failures] = [substr($response->body, $end + 2), 0];
        }
        if ($ended) {
            $response->json();
            throw new ConnectionException('the broker ended the stream');
        }
        return $end !== false;
    }
}
