<?php

declare(strict_types=1);

namespace Courant\Admin;

use Courant\Internal\Destination;
use Courant\Internal\Session;

/**
 * Manages queues, topics and exchanges. Every method can throw a `BrokerException` or a
 * `TimeoutException`. Deletes and purges are not repeated, so they can also throw a
 * `ConnectionException`.
 */
final class Admin
{
    /** @internal */
    public function __construct(private readonly Session $session)
    {
    }

    /** Creates a queue, or verifies the settings that the call states. */
    public function declareQueue(string $name, QueueSettings $settings = new QueueSettings()): void
    {
        $this->session->admin('declare_queue', [
            'name' => (new Destination("queue:$name"))->name,
            'settings' => (object) $settings->toJson(),
        ]);
    }

    /**
     * Changes the settings that are not null.
     *
     * @param list<string> $reset The settings to reset to their defaults, such as `max_length`.
     */
    public function changeQueue(
        string $name,
        QueueSettings $settings = new QueueSettings(),
        array $reset = [],
    ): void {
        $changes = (object) ($settings->toJson() + array_fill_keys($reset, null));
        $this->session->admin('change_queue', ['name' => $name, 'settings' => $changes]);
    }

    /** Creates a topic if it does not exist. */
    public function declareTopic(string $name): void
    {
        $this->session->admin('declare_topic', ['name' => $name]);
    }

    /** Creates a durable subscriber of a topic. Its queue is named TOPIC/NAME. */
    public function declareSubscriber(
        string $topic,
        string $name,
        QueueSettings $settings = new QueueSettings(),
    ): void {
        $fields = ['topic' => $topic, 'name' => $name, 'settings' => (object) $settings->toJson()];
        $this->session->admin('declare_subscriber', $fields);
    }

    /**
     * Creates an exchange, or verifies that it exists with the same settings.
     *
     * @param bool $internal Only other exchanges can route messages to it.
     * @param bool $autoDelete Deletes it when its last binding is removed.
     * @param ?string $alternate The exchange that receives its unroutable messages.
     */
    public function declareExchange(
        string $name,
        ExchangeType $type = ExchangeType::Direct,
        bool $internal = false,
        bool $autoDelete = false,
        ?string $alternate = null,
    ): void {
        $this->session->admin('declare_exchange', [
            'name' => $name, 'kind' => $type, 'internal' => $internal,
            'auto_delete' => $autoDelete, 'alternate' => $alternate,
        ]);
    }

    /** Routes messages from a topic or exchange to a queue or exchange. Both are destinations. */
    public function bind(string $from, string $to, Rule $rule = new Rule()): void
    {
        $this->session->admin('bind', ['from' => $from, 'to' => $to, 'rule' => $rule->toJson()]);
    }

    /** Removes a binding. */
    public function unbind(string $from, string $to, Rule $rule = new Rule()): void
    {
        $this->session->admin('unbind', ['from' => $from, 'to' => $to, 'rule' => $rule->toJson()]);
    }

    /** Deletes a destination and its messages, or with `$subscriber` one subscriber of a topic. */
    public function delete(
        string $target,
        ?string $subscriber = null,
        bool $ifEmpty = false,
        bool $ifUnused = false,
    ): void {
        $this->session->admin('delete', [
            'target' => $target, 'subscriber' => $subscriber,
            'if_empty' => $ifEmpty, 'if_unused' => $ifUnused,
        ]);
    }

    /** Deletes the ready and delayed messages of a queue, and returns their number. */
    public function purgeQueue(string $name): int
    {
        return $this->session->admin('purge', ['queue' => $name])['messages'];
    }

    /** Returns the counts and settings of a queue. */
    public function queue(string $name): QueueInfo
    {
        return new QueueInfo($this->session->admin('show', ['target' => "queue:$name"]));
    }

    /** Returns the settings of an exchange. */
    public function exchange(string $name): ExchangeInfo
    {
        return new ExchangeInfo($this->session->admin('show', ['target' => "exchange:$name"]));
    }

    /** @return array<string, int> The broker's counters since it started. */
    public function stats(): array
    {
        return $this->session->admin('stats')['counters'];
    }

    /**
     * Reports what a queue or one of its messages is waiting for, or where a key is routed.
     *
     * @return list<Finding>
     */
    public function explain(string $target, ?string $message = null, ?string $key = null): array
    {
        $fields = ['target' => $target, 'message' => $message, 'key' => $key];
        return array_map(
            static fn (array $json): Finding => new Finding($json['sentence'], $json['command']),
            $this->session->admin('explain', $fields)['findings'],
        );
    }

    /** @return \Generator<int, QueueInfo> The queues that the user may inspect. */
    public function queues(): \Generator
    {
        return $this->list('queues', QueueInfo::class);
    }

    /** @return \Generator<int, ExchangeInfo> The exchanges and topics. */
    public function exchanges(): \Generator
    {
        return $this->list('exchanges', ExchangeInfo::class);
    }

    /** @return \Generator<int, BindingInfo> */
    public function bindings(): \Generator
    {
        return $this->list('bindings', BindingInfo::class);
    }

    /**
     * @template T of object
     * @param class-string<T> $class
     * @return \Generator<int, T>
     */
    private function list(string $what, string $class): \Generator
    {
        $cursor = null;
        do {
            $page = $this->session->admin('list', ['what' => $what, 'after' => $cursor]);
            foreach ($page['items'] as $json) {
                yield new $class($json);
            }
            $cursor = $page['next'] ?? null;
        } while ($cursor !== null);
    }
}
