<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;
use Courant\Exception\ConnectionException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Http\Request;
use Courant\Internal\Outgoing;
use Courant\Internal\Publishers;
use Courant\Internal\Received;
use Courant\Internal\Session;
use Courant\Internal\Trouble;

/** Collects up to 10,000 publishes and acks for `Client::transaction`. */
final class Transaction
{
    /** @var list<Outgoing> */
    private array $messages = [];
    /** @var list<Received> */
    private array $acks = [];

    private function __construct(private readonly Session $session, private ?string $queue)
    {
    }

    /**
     * @internal
     * @param \Closure(self): mixed $build
     * @param bool $repeatable Whether deduplication keys make it safe to send the commit again.
     * @return list<Confirm>
     */
    public static function run(
        Session $session,
        \Closure $build,
        ?string $queue,
        bool $repeatable = false,
    ): array {
        $transaction = new self($session, $queue);
        $error = null;
        try {
            $build($transaction);
            $commit = static fn (): array => $transaction->commit($repeatable);
            if ($transaction->acks === []) {
                return $commit();
            }
            [$job, $timeout] = [$transaction->acks[0], $session->options->timeout];
            Publishers::flushNow($session, $job->hasParent() ? INF : $timeout);
            return Trouble::outwait($job, $timeout, $commit);
        } catch (\Throwable $error) {
            throw $error;
        } finally {
            foreach ($transaction->messages as $message) {
                $message->end($error);
            }
        }
    }

    /**
     * Adds a message. See `Client::publish` for the arguments.
     *
     * @param array<string, bool|int|float|string|null> $headers
     */
    public function publish(
        string $to,
        mixed $data,
        string|int|null $dedup = null,
        string|int|null $ordering = null,
        ?float $delay = null,
        array $headers = [],
        Properties $properties = new Properties(),
        string $key = '',
    ): void {
        $properties = Session::merge($properties, $dedup, $ordering, $delay, $headers);
        $this->messages[] = $this->session->prepare($to, $data, $properties, $key);
    }

    /** Adds the ack of a message that a handler is processing. A lost lease fails the commit. */
    public function ack(Message $message): void
    {
        $queue = $message->received->queue;
        if ($queue === null || $queue !== ($this->queue ??= $queue)) {
            throw new ConfigException('cannot ack: the messages must be claimed from one queue');
        }
        $this->acks[] = $message->received;
    }

    /**
     * @return list<Confirm>
     * @SuppressWarnings(PHPMD.UnusedPrivateMethod) It is called on another instance.
     */
    private function commit(bool $repeatable): array
    {
        if ($this->messages === [] && $this->acks === []) {
            return [];
        }
        $destinations = array_column($this->messages, 'to');
        $queue = $this->queue
            ?? array_column(array_reverse($destinations), 'name', 'type')['queue']
            ?? throw new ConfigException('cannot commit: no queue is involved, so specify one');
        $ids = array_map(static fn (Received $ack): string => $ack->beginCommit(), $this->acks);
        $body = sprintf(
            '{"ack":%s,"messages":[%s]}',
            json_encode($ids),
            implode(',', array_column($this->messages, 'json')),
        );
        $path = Request::queuePath($queue, 'commit');
        $request = new Request('POST', $path, Trouble::query($this->session->endpoint), $body);
        $send = fn (): array => $this->session->transport->call($request, $repeatable);
        try {
            $result = $this->session->declaring($destinations, $send);
        } catch (ConnectionException | TimeoutException $error) {
            foreach ($error->unknown ? $this->acks : [] as $received) {
                $received->doubt = $error;
            }
            throw $error;
        } finally {
            foreach ($this->acks as $received) {
                $received->endCommit(isset($result));
            }
        }
        return array_map(Confirm::fromJson(...), $result['messages']);
    }
}
