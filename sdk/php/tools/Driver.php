<?php

declare(strict_types=1);

namespace Courant\Tools;

use Courant\Admin\QueueSettings;
use Courant\Client;
use Courant\Exception;
use Courant\Message;
use Courant\Options;
use Courant\Publisher;
use Courant\Testing\Broker;
use Courant\Transaction;
use Courant\WhenFull;

/** Executes the commands of the scenario runner. */
final class Driver
{
    private Client $client;
    private Publisher $publisher;
    private Broker $broker;
    private int $failed = 0;

    /** @param array<string, mixed> $line */
    public static function emit(array $line): void
    {
        $text = json_encode($line, JSON_THROW_ON_ERROR | JSON_INVALID_UTF8_SUBSTITUTE);
        fwrite(STDOUT, "$text\n");
    }

    public function run(): void
    {
        while (($line = fgets(STDIN)) !== false) {
            try {
                $command = json_decode($line, true, flags: JSON_THROW_ON_ERROR);
                self::emit(['ok' => (object) $this->execute($command)]);
            } catch (Exception\CourantException $error) {
                self::emit(['error' => self::describe($error)]);
            }
        }
    }

    /** @return array<string, mixed> */
    private static function describe(Exception\CourantException $error): array
    {
        $kind = match ($error::class) {
            Exception\ConfigException::class => 'config',
            Exception\ConnectionException::class => 'connection',
            Exception\BrokerException::class => 'broker',
            Exception\TimeoutException::class => 'timeout',
            Exception\NoResultException::class => 'no_result',
        };
        $fields = get_object_vars($error->status ?? $error);
        return ['kind' => $kind, 'message' => $error->getMessage()] + $fields;
    }

    /** @param array<string, mixed> $command */
    private function execute(array $command): mixed
    {
        $timeout = Fields::seconds($command, 'timeout_ms');
        return match ($command['op']) {
            'connect' => $this->connect($command),
            'publish' => $this->client->publish(...Fields::toSend($command), timeout: $timeout),
            'transaction' => ['confirms' => $this->client->transaction(
                static fn (Transaction $transaction) => array_map(
                    fn (array $message) => $transaction->publish(...Fields::toSend($message)),
                    $command['messages'],
                ),
            )],
            'request' => Fields::received(
                $this->client->request(...Fields::toSend($command), timeout: $timeout),
            ),
            'subscribe' => $this->subscribe($command['to'], $command['count']),
            'publisher' => $this->startPublisher($command),
            'enqueue' => $this->enqueue($command['to'], $command['count'], $command['keys'] ?? 0),
            'flush' => $this->flush(),
            'work' => $this->work($command),
            'status' => $this->status($command['id']),
            'cancel' => ['canceled' => $this->client->cancel($command['id'])],
            'job_result' => Fields::received($this->client->result($command['id'], $timeout)),
            'test_broker' => $this->startBroker(),
            default => str_starts_with($command['op'], 'test_')
                ? Helpers::execute($this->broker, $command, $this->handler($command))
                : $this->administer($command),
        };
    }

    /** @param array<string, mixed> $command */
    private function connect(array $command): void
    {
        $this->client = isset($command['config'])
            ? Client::fromConfig($command['config'])
            : Client::connect($command['url'] ?? null, new Options(
                token: $command['token'] ?? null,
                caFile: $command['ca_file'] ?? null,
                certFile: $command['cert_file'] ?? null,
                keyFile: $command['key_file'] ?? null,
                declare: $command['declare'] ?? false,
                tokenSource: isset($command['token_url'])
                    ? static fn (): string => self::get($command['token_url'])
                    : null,
            ));
    }

    private function startBroker(): void
    {
        $this->broker = Broker::start();
        $this->client = $this->broker->connect();
    }

    /** @return array<string, mixed> */
    private function status(string $id): array
    {
        $status = $this->client->jobStatus($id);
        $result = ['state' => $status->state, 'events' => array_column($status->events, 'event')];
        $last = array_slice($status->failures, -1)[0] ?? null;
        return $result + ['failure' => $last === null ? null : [
            'reason' => $last->reason, 'stack' => $last->stack, 'host' => $last->host,
            'duration_ms' => $last->duration === null ? null : (int) round($last->duration * 1000),
        ]];
    }

    private static function get(string $url): string
    {
        $context = stream_context_create(['http' => ['ignore_errors' => true]]);
        $body = file_get_contents($url, context: $context);
        $status = $http_response_header[0];
        return str_contains($status, ' 200 ') ? $body : throw new \RuntimeException($status);
    }

    /** @return array<string, mixed> */
    private function subscribe(string $from, int $count): array
    {
        $subscription = $this->client->subscribe($from);
        self::emit(['event' => 'subscribed']);
        $received = [];
        foreach ($subscription as $message) {
            if (array_push($received, Fields::received($message)) === $count) {
                break;
            }
        }
        return ['messages' => $received];
    }

    /** @param array<string, mixed> $command */
    private function startPublisher(array $command): void
    {
        $this->publisher = $this->client->publisher(...Fields::present([
            'queueSize' => $command['queue_size'] ?? null,
            'whenFull' => WhenFull::tryFrom($command['when_full'] ?? ''),
            'rate' => $command['rate'] ?? null,
            'maxRetries' => $command['max_retries'] ?? null,
            'connections' => $command['connections'] ?? null,
            'onError' => fn (): int => $this->failed++,
        ]));
    }

    /** @return array{full: int} */
    private function enqueue(string $to, int $count, int $keys): array
    {
        for ($index = $full = 0; $index < $count; $index++) {
            try {
                $ordering = $keys > 0 ? 'k' . $index % $keys : null;
                $this->publisher->publish($to, "m$index", dedup: "m$index", ordering: $ordering);
            } catch (Exception\PublisherFullException) {
                $full++;
            }
        }
        return ['full' => $full];
    }

    /** @return array<string, int> */
    private function flush(): array
    {
        $this->publisher->flush();
        return ['failed' => $this->failed] + $this->publisher->stats();
    }

    /** @param array<string, mixed> $command */
    private function handler(array $command): \Closure
    {
        $actions = $command['actions'] ?? [[]];
        return function (Message $message) use ($actions): void {
            self::emit(['event' => 'started', 'message' => Fields::received($message)]);
            $action = $actions[min($message->attempt, count($actions)) - 1];
            Action::perform($action, $this->client, $message);
            self::emit(['event' => 'finished']);
        };
    }

    /** @param array<string, mixed> $command */
    private function work(array $command): void
    {
        $this->client->work($command['from'], $this->handler($command), ...Fields::present([
            'subscriber' => $command['subscriber'] ?? null,
            'concurrency' => $command['concurrency'] ?? null,
            'buffer' => $command['buffer'] ?? null,
            'lease' => Fields::seconds($command, 'lease_ms'),
            'timeout' => Fields::seconds($command, 'timeout_ms'),
            'grace' => Fields::seconds($command, 'grace_ms'),
            'middleware' => array_map(Action::middleware(...), $command['middleware'] ?? []),
        ]));
    }

    /** @param array<string, mixed> $command */
    private function administer(array $command): mixed
    {
        [$admin, $settings] = [$this->client->admin, $command['settings'] ?? []];
        [$type, $name] = explode(':', $command['to'] ?? ':', 2);
        return match ($command['op']) {
            'declare' => $type === 'topic'
                ? $admin->declareTopic($name)
                : $admin->declareQueue($name, new QueueSettings(
                    maxAttempts: $settings['max_attempts'] ?? null,
                    maxLength: $settings['max_length'] ?? null,
                    retryDelay: Fields::seconds($settings, 'retry_delay_ms'),
                )),
            'bind' => $admin->bind($command['from'], $command['to']),
            'delete' => $admin->delete($command['to']),
            'purge' => ['count' => $admin->purgeQueue($name)],
            'stats' => $admin->queue($name),
            'list' => ['queues' => array_column([...$admin->queues()], 'name')],
            'explain' => ['sentences' => array_column($admin->explain($command['to']), 'sentence')],
        };
    }
}
