<?php

declare(strict_types=1);

namespace Courant;

use Courant\Admin\Admin;
use Courant\Exception\BrokerException;
use Courant\Exception\ConfigException;
use Courant\Exception\ConnectionException;
use Courant\Exception\NoResultException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Http\Endpoint;
use Courant\Internal\Requester;
use Courant\Internal\Results;
use Courant\Internal\Session;
use Courant\Internal\Worker\Settings;
use Courant\Internal\Worker\Supervisor;

/**
 * A client for the broker's HTTP API. It reconnects by itself, also after a fork.
 *
 * A destination is `queue:NAME`, `topic:NAME` or `exchange:NAME`. Durations are in seconds.
 */
final class Client
{
    /** Manages queues, topics and exchanges. */
    public readonly Admin $admin;

    private function __construct(private readonly Session $session)
    {
        $this->admin = new Admin($session);
    }

    /**
     * Connects to the first address that responds, and verifies the credentials.
     *
     * @param ?string $url `courant://user:password@host1,host2:7531/namespace`, with the broker's
     *     HTTP port. The scheme `courants` selects TLS, and `http` and `https` also work. The
     *     default is the environment variable COURANT_URL, or else COURANT_ADDR, or else the local
     *     broker. Without a URL, the other variables of the `courant` command also apply.
     * @throws ConfigException|ConnectionException|BrokerException|TimeoutException
     */
    public static function connect(
        #[\SensitiveParameter] ?string $url = null,
        Options $options = new Options(),
    ): self {
        $session = new Session(new Endpoint($url, $options));
        if (!$options->lazy) {
            $session->transport->greet();
            $session->hasLoggedIn = true;
        }
        return new self($session);
    }

    /** Connects with the settings of a JSON file. See `Config::load`. */
    public static function fromConfig(string $path): self
    {
        $config = Config::load($path);
        return self::connect($config->url, $config->options);
    }

    /** @internal The test helpers run handlers with it. */
    public function session(): Session
    {
        return $this->session;
    }

    /**
     * Publishes a message and waits for its confirm. By default, the message is then on disk.
     *
     * Until the timeout, this resends the message after a lost connection, and waits for a broker
     * that is low on memory or disk space.
     *
     * @param mixed $data A string is sent as text, `Bytes` unchanged, and anything else as JSON.
     *     The content type in `$properties` can select another codec.
     * @param string|int|null $dedup The broker discards the message if it has recently seen this
     *     key, which makes resending safe. An integer is the same key as its digits.
     * @param string|int|null $ordering Messages with the same key are handled one at a time, in
     *     order.
     * @param array<string, bool|int|float|string|null> $headers
     * @param string $key The routing key for an exchange.
     * @throws ConfigException|BrokerException|TimeoutException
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
        ?float $timeout = null,
    ): Confirm {
        $properties = Session::merge($properties, $dedup, $ordering, $delay, $headers);
        $message = $this->session->prepare($to, $data, $properties, $key);
        return $this->session->publish($message, $timeout);
    }

    /**
     * Returns a publisher, which sends messages in batches without waiting for their confirms.
     *
     * @param int $queueSize The maximum number of unconfirmed messages.
     * @param ?float $rate The maximum number of messages per second.
     * @param int $maxRetries How often a message is resent after a lost connection or a temporary
     *     error. Waiting for a connection or a blocked broker does not count.
     * @param int $connections With several, only messages with the same ordering key stay in order.
     * @param ?callable(Exception\CourantException, string, Envelope): void $onError Receives the
     *     error, destination and message of each failure. Without it, `flush` throws the first.
     */
    public function publisher(
        int $queueSize = 1000,
        WhenFull $whenFull = WhenFull::Block,
        ?float $rate = null,
        int $maxRetries = 3,
        int $connections = 1,
        ?callable $onError = null,
    ): Publisher {
        $onError = $onError === null ? null : $onError(...);
        $limits = [$queueSize, $whenFull, $rate, $maxRetries, $connections];
        return new Publisher($this->session, $onError, ...$limits);
    }

    /**
     * Runs a handler for each message until SIGTERM or SIGINT. This needs pcntl and posix.
     *
     * This process claims messages and extends their leases, and forked children run the handler.
     * Returning acks the message. Throwing `Reject` dead-letters it, and `Snooze` postpones it. Any
     * other exception, or the death of the child, nacks it. The retry delay comes from the queue's
     * settings, or else starts at 1 second and doubles up to 5 minutes, with jitter.
     *
     * @param string|list<string> $from Queues, or topics with `$subscriber`. The limits apply to
     *     each one separately.
     * @param callable(Message): mixed $handler
     * @param int $buffer The number of messages to hold in addition to those being handled.
     * @param float $lease How long the broker waits for a worker that stops responding.
     * @param float $timeout The time after which a handler is canceled, and 2 seconds later killed.
     * @param float $grace How long a shutdown waits before it cancels and kills the handlers.
     * @param ?string $subscriber The name of the durable subscriber, which is created if necessary.
     * @param ?callable(): void $onFork Runs in each new child. Open database connections here.
     * @param list<callable(Message, \Closure(Message): mixed): mixed> $middleware Functions that
     *     wrap the handler in the child. The first is the outermost. Each calls its second argument
     *     to run the rest of the chain.
     * @throws ConfigException|BrokerException If retrying cannot help, as for a missing queue.
     */
    public function work(
        string|array $from,
        callable $handler,
        int $concurrency = 1,
        int $buffer = 0,
        float $lease = 60,
        float $timeout = 1800,
        float $grace = 25,
        ?string $subscriber = null,
        ?callable $onFork = null,
        array $middleware = [],
    ): void {
        $onFork = $onFork === null ? null : $onFork(...);
        $options = [$concurrency, $buffer, $lease, $timeout, $onFork, $middleware];
        $settings = new Settings($handler(...), ...$options);
        (new Supervisor($this->session))->run((array) $from, $subscriber, $settings, $grace);
    }

    /**
     * Runs a handler in this process for the messages that are ready, and returns their number.
     *
     * The handler works as in `work`, but nothing extends its lease or cancels it. This suits tests
     * and cron jobs, and needs no extensions.
     *
     * @param callable(Message): mixed $handler
     * @param list<callable(Message, \Closure(Message): mixed): mixed> $middleware
     */
    public function drain(
        string $from,
        callable $handler,
        float $lease = 300,
        ?string $subscriber = null,
        array $middleware = [],
    ): int {
        $settings = new Settings($handler(...), lease: $lease, middleware: $middleware);
        return (new Supervisor($this->session))->drain($from, $subscriber, $settings);
    }

    /**
     * Starts a live subscription to a topic, a pattern such as `topic:sensors.*`, or an exchange.
     *
     * @param string $key The binding key for an exchange.
     */
    public function subscribe(string $from, string $key = ''): Subscription
    {
        return new Subscription($this->session, $from, $key);
    }

    /**
     * Publishes a message and waits for the reply that its handler sends with `Message::reply`.
     * The first request declares the exchange `courant.replies` if it is missing.
     *
     * @throws ConfigException|BrokerException|TimeoutException
     */
    public function request(
        string $to,
        mixed $data,
        Properties $properties = new Properties(),
        string $key = '',
        ?float $timeout = null,
    ): Message {
        return (new Requester($this->session))->request($to, $data, $properties, $key, $timeout);
    }

    /**
     * Applies the publishes and acks that `$build` adds, all or none. If `$build` throws, nothing
     * is sent. A transaction is never repeated, so check `unknown` in the exception.
     *
     * @param callable(Transaction): mixed $build
     * @param ?string $queue The HTTP API commits through a queue that the user may consume from.
     *     The default is the queue of the acked messages, or else the first one published to.
     * @return list<Confirm>
     * @throws ConfigException|BrokerException|ConnectionException|TimeoutException
     */
    public function transaction(callable $build, ?string $queue = null): array
    {
        return Transaction::run($this->session, $build(...), $queue);
    }

    /**
     * Returns the state and history of the job with the ID that `publish` returned.
     *
     * @param string $id `key:KEY` selects the newest job that was published with the `dedup` key
     *     KEY. If several queues have that key, the call fails with `ambiguous` without `$queue`.
     * @param ?string $queue The name of the only queue to look in.
     * @throws BrokerException|TimeoutException
     */
    public function jobStatus(string $id, ?string $queue = null): JobStatus
    {
        $fields = ['id' => $id, 'queue' => $queue];
        return new JobStatus($this->session->admin('message_status', $fields));
    }

    /**
     * Removes a job, frees its `dedup` key and cancels its running handler. Returns false if no
     * queue has the job.
     *
     * @param string $id An ID or `key:KEY`, as in `jobStatus`.
     * @param ?string $queue The name of the only queue to remove it from.
     * @throws BrokerException|ConnectionException|TimeoutException
     */
    public function cancel(string $id, ?string $queue = null): bool
    {
        return $this->session->admin('cancel', ['id' => $id, 'queue' => $queue])['messages'] > 0;
    }

    /**
     * Waits for the result that the job's handler stores with `Message::complete`. A timeout does
     * not cancel the job.
     *
     * @param string $id An ID or `key:KEY`, as in `jobStatus`.
     * @throws NoResultException If the job has ended without a result, or is unknown.
     * @throws ConfigException|BrokerException|TimeoutException
     */
    public function result(string $id, ?float $timeout = null): Message
    {
        $timeout ??= $this->session->options->timeout;
        return (new Results($this->session))->await($id, $timeout);
    }
}
