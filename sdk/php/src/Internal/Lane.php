<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\BrokerException;
use Courant\Exception\ConnectionException;
use Courant\Exception\CourantException;
use Courant\Exception\Retry;
use Courant\Internal\Http\Connection;
use Courant\Internal\Http\Response;

/**
 * One connection of a publisher. It has one batch in flight at a time, and a resend goes to the
 * front of its queue, so the messages stay in order.
 *
 * @internal
 */
final class Lane
{
    private const BATCH_COUNT = 5000;
    private const BATCH_BYTES = 1 << 20;

    /** Why the last attempt failed, if it did. */
    public ?CourantException $problem = null;

    private readonly Connection $connection;
    /** @var \SplDoublyLinkedList<Outgoing> */
    private readonly \SplDoublyLinkedList $waiting;
    /** @var list<Outgoing> */
    private array $inFlight = [];
    /** The number of messages at the start of the batch that have been evicted. */
    private int $evicted = 0;
    private bool $connecting = false;
    private int $setbacks = 0;
    private float $retryAt = 0;
    private float $sentAt = 0;

    public function __construct(
        private readonly Session $session,
        private readonly Tally $tally,
        private readonly Pacer $pacer,
        private readonly int $maxRetries,
    ) {
        $this->connection = new Connection($session->endpoint);
        $this->waiting = new \SplDoublyLinkedList();
    }

    public function add(Outgoing $message): void
    {
        $this->waiting->push($message);
        $this->tally->queued++;
    }

    /** Removes the oldest message. One that is in flight keeps its chance of a confirm. */
    public function evict(): void
    {
        if ($this->evicted < count($this->inFlight)) {
            $this->tally->evict($this->inFlight[$this->evicted++]);
        } elseif (!$this->waiting->isEmpty()) {
            $this->tally->evict($this->waiting->bottom());
            $this->tally->drop($this->waiting->shift());
        }
    }

    public function watch(Poll $poll): void
    {
        if ($this->inFlight !== [] || $this->connecting) {
            $this->connection->watch($poll);
            Trouble::noteWait($this->connecting ? INF : $this->sentAt);
        } elseif (!$this->waiting->isEmpty()) {
            $poll->until(max($this->retryAt, $this->pacer->readyAt()));
        }
    }

    public function advance(): void
    {
        try {
            $this->receive();
            if ($this->inFlight === [] && $this->isDue() && $this->connect()) {
                $this->send();
                $this->receive();
            }
        } catch (ConnectionException | BrokerException $error) {
            $this->connecting = false;
            $this->conclude(array_fill(0, count($this->inFlight), $error), $error);
        }
    }

    private function isDue(): bool
    {
        return $this->connecting || !$this->waiting->isEmpty()
            && Clock::now() >= max($this->retryAt, $this->pacer->readyAt());
    }

    private function connect(): bool
    {
        $this->connecting = !$this->connection->isReady();
        return !$this->connecting;
    }

    private function send(): void
    {
        for ($count = $bytes = 0; $count < self::BATCH_COUNT; $count++) {
            if ($bytes >= self::BATCH_BYTES || $this->waiting->isEmpty() || !$this->pacer->take()) {
                break;
            }
            $bytes += strlen($this->waiting->bottom()->json);
            $this->inFlight[] = $this->waiting->shift();
        }
        if ($count > 0) {
            $this->sentAt = Clock::now();
            $this->connection->send(Outgoing::request($this->inFlight, $this->session->endpoint));
        }
    }

    private function receive(): void
    {
        $response = $this->inFlight === [] ? null : $this->connection->receive();
        if ($response === null) {
            return;
        }
        $outcomes = $response->json()['outcomes'] ?? [];
        if (count($outcomes) !== count($this->inFlight)) {
            throw new ConnectionException('the response does not match the request', unknown: true);
        }
        $this->conclude(array_map(self::errorOf(...), $outcomes), null);
    }

    /** @param array<string, mixed> $outcome */
    private static function errorOf(array $outcome): BrokerException|ConnectionException|null
    {
        return isset($outcome['number']) ? Response::error($outcome) : null;
    }

    /** @param list<BrokerException|ConnectionException|null> $errors One for each message. */
    private function conclude(array $errors, ?CourantException $problem): void
    {
        [$batch, $this->inFlight, $this->evicted] = [$this->inFlight, [], 0];
        [$again, $tried] = [[], []];
        foreach ($batch as $index => $message) {
            $error = $errors[$index];
            if ($error === null) {
                $this->tally->confirm($message);
            } elseif ($message->evicted) {
                $this->tally->drop($message);
            } elseif ($this->declare($message, $error, $tried) || $this->retry($message, $error)) {
                [$again[], $problem] = [$message, $error];
            } else {
                $this->tally->fail($message, $error);
            }
        }
        array_map($this->waiting->unshift(...), array_reverse($again));
        $this->problem = $problem;
        $this->setbacks = $problem === null ? 0 : $this->setbacks + 1;
        $this->retryAt = $problem === null ? 0 : Clock::now() + Clock::backoff($this->setbacks);
    }

    /** @param array<string, bool> $declared The results for the destinations of this batch. */
    private function declare(Outgoing $message, CourantException $error, array &$declared): bool
    {
        $missing = $error instanceof BrokerException && $this->session->canDeclare($error);
        if (!$missing || $message->declared) {
            return false;
        }
        $message->declared = true;
        try {
            $declared[$message->to->text] ?? $this->session->declare($message->to);
            $declared[$message->to->text] ??= true;
        } catch (CourantException $failure) {
            $this->session->warn("cannot declare {$message->to->text}: {$failure->getMessage()}");
            $declared[$message->to->text] = false;
        }
        return $declared[$message->to->text];
    }

    private function retry(Outgoing $message, BrokerException|ConnectionException $error): bool
    {
        if ($error instanceof ConnectionException) {
            return !$error->unknown || ++$message->failures <= $this->maxRetries;
        }
        return $error->isUnavailable()
            || $error->retry === Retry::Later && ++$message->failures <= $this->maxRetries;
    }
}
