<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\ExchangeType;
use Courant\Admin\Overflow;
use Courant\Admin\QueueSettings;
use Courant\Admin\Rule;
use Courant\Client;
use Courant\Exception\BrokerException;
use Courant\Message;
use Courant\Options;
use Courant\Properties;
use Courant\Snooze;
use Courant\Testing\Broker;
use Courant\Tracer;
use Courant\Transaction;
use PHPUnit\Framework\TestCase;

/** Covers what the shared scenarios do not. */
final class ClientTest extends TestCase
{
    private static ?Broker $broker;
    private Client $app;

    public static function setUpBeforeClass(): void
    {
        self::$broker = Broker::start();
    }

    public static function tearDownAfterClass(): void
    {
        self::$broker = null;
    }

    protected function setUp(): void
    {
        $this->app = self::$broker->connect(new Options(declare: true, logger: fn () => null));
    }

    public function testSettingsAndBindingsSurviveARoundTrip(): void
    {
        $admin = $this->app->admin;
        $settings = new QueueSettings(maxLength: 9, overflow: Overflow::Block, retryDelay: 1.5);
        $admin->declareQueue('errors', $settings);
        $admin->changeQueue('errors', new QueueSettings(maxAttempts: 3), reset: ['max_length']);
        $found = $admin->queue('errors')->settings;
        self::assertSame(
            [null, Overflow::Block, 1.5, 3],
            [$found->maxLength, $found->overflow, $found->retryDelay, $found->maxAttempts],
        );
        $admin->declareExchange('logs', ExchangeType::Topic);
        $admin->bind('exchange:logs', 'queue:errors', new Rule('*.error'));
        self::assertSame(1, $this->app->publish('exchange:logs', 'x', key: 'a.error')->queues);
        self::assertSame(ExchangeType::Topic, $admin->exchange('logs')->type);
        self::assertContains('logs', array_column([...$admin->exchanges()], 'name'));
        $rules = array_column([...$admin->bindings()], 'rule', 'from');
        self::assertSame('*.error', $rules['logs']->key);
        $admin->unbind('exchange:logs', 'queue:errors', new Rule('*.error'));
        self::assertGreaterThan(0, $admin->stats()['published']);
    }

    public function testPropertiesSurviveARoundTrip(): void
    {
        $sent = new Properties(
            contentType: 'application/msgpack',
            contentEncoding: 'identity',
            correlationId: 'corr é',
            replyTo: 'queue:replies',
            appId: 'shop',
            timestamp: new \DateTimeImmutable('@1700000000.123'),
            headers: ['digits' => '12', 'flag' => true, 'half' => 0.5, 'none' => null, 'z' => -5],
        );
        $this->app->publish('queue:properties', ['a' => [1]], properties: $sent);
        $this->app->drain('queue:properties', function (Message $message) use (&$received): void {
            $received = $message;
        });
        self::assertEquals($sent, $received->properties);
        self::assertSame($sent->headers, $received->properties->headers);
        self::assertSame(['a' => [1]], $received->data());
    }

    public function testAPayloadOfTheWrongShapeIsRejected(): void
    {
        $this->app->admin->declareQueue('typed', new QueueSettings(maxAttempts: 5));
        $this->app->publish('queue:typed', ['id' => 'seven']);
        $this->app->publish('queue:typed', ['id' => 7, 'unknown' => true]);
        $orders = [];
        $this->app->drain('queue:typed', function (Message $message) use (&$orders): void {
            $orders[] = $message->data(Order::class);
        });
        self::assertEquals([new Order(7)], $orders);
        self::assertSame(1, $this->app->admin->queue('typed')->removed['rejected']);
    }

    public function testATransactionAcksAndPublishes(): void
    {
        $this->app->publish('queue:in', 'a');
        $this->app->drain('queue:in', function (Message $message): void {
            $this->app->transaction(function (Transaction $transaction) use ($message): void {
                $transaction->publish('queue:out', $message->data());
                $transaction->ack($message);
            });
            throw new \LogicException('too late to matter');
        });
        $queue = $this->app->admin->queue('in');
        self::assertSame(0, $queue->ready + $queue->delayed + $queue->unacked);
        self::assertSame(1, $this->app->admin->queue('out')->ready);
    }

    public function testAPublisherDeclaresAndReportsFailures(): void
    {
        $publisher = $this->app->publisher();
        $publisher->publish('queue:fresh', 'a');
        $publisher->publish('exchange:missing', 'b');
        $this->expectExceptionCode(BrokerException::NO_SUCH_EXCHANGE);
        try {
            $publisher->flush(30);
        } finally {
            self::assertSame(1, $this->app->admin->queue('fresh')->ready);
        }
    }

    public function testASubscriptionResumesAfterARestart(): void
    {
        $subscription = $this->app->subscribe('topic:news');
        self::$broker->restart();
        $deadline = time() + 30;
        do {
            $this->app->publish('topic:news', 'again');
            $message = $subscription->next(0.05);
        } while ($message === null && time() < $deadline);
        self::assertSame('again', $message?->data());
    }

    public function testATracerSeesBothEnds(): void
    {
        $tracer = new class implements Tracer {
            /** @var list<string> */
            public array $ended = [];

            public function startPublish(string $to, array &$headers): \Closure
            {
                $headers['span'] = $to;
                return fn () => $this->ended[] = "publish $to";
            }

            public function startHandler(string $queue, Message $message): \Closure
            {
                return fn () => $this->ended[] = "$queue {$message->properties->headers['span']}";
            }
        };
        $app = self::$broker->connect(new Options(declare: true, tracer: $tracer));
        $app->publish('queue:traced', 'a');
        $app->drain('queue:traced', fn () => null);
        self::assertSame(['publish queue:traced', 'traced queue:traced'], $tracer->ended);
    }

    public function testAChildThatDiesOrHangsIsReplaced(): void
    {
        $settings = new QueueSettings(retryDelay: 0.01);
        $this->app->admin->declareQueue('fragile', $settings);
        $this->app->publish('queue:fragile', 'job');
        $this->app->work('queue:fragile', function (Message $message): void {
            match ($message->attempt) {
                1 => posix_kill(getmypid(), SIGKILL),
                2 => sleep(60),
                default => $this->finish($message),
            };
        }, timeout: 1);
        self::assertGreaterThan(0, $this->app->admin->queue('fragile.done')->ready);
    }

    public function testAWorkerConsumesFromSeveralTopics(): void
    {
        $this->app->admin->declareSubscriber('sensors.*', 'audit');
        $this->app->publish('topic:sensors.a', 'job');
        $topics = ['topic:quiet', 'topic:sensors.*'];
        $this->app->work($topics, $this->finish(...), subscriber: 'audit');
        self::assertSame(1, $this->app->admin->queue('sensors.a.done')->ready);
    }

    public function testAnInvalidSnoozeIsAFailedAttempt(): void
    {
        foreach ([-1, NAN, INF] as $index => $seconds) {
            $this->app->admin->declareQueue("snooze$index", new QueueSettings(retryDelay: 3600));
            $this->app->publish("queue:snooze$index", 'job');
            $calls = 0;
            $this->app->drain("queue:snooze$index", function () use ($seconds, &$calls): void {
                if (++$calls === 1) {
                    throw new Snooze($seconds);
                }
            });
            self::assertSame([1, 1], [$calls, $this->app->admin->queue("snooze$index")->delayed]);
        }
    }

    public function testAMissingQueueIsReportedInTheTermsOfTheSdk(): void
    {
        $this->expectExceptionMessage('declareQueue');
        self::$broker->connect(new Options())->publish('queue:missing', 'a');
    }

    public function testAGeneratorIsNotAHandler(): void
    {
        $this->expectExceptionMessage('generator');
        $this->app->drain('queue:lazy', fn () => yield);
    }

    public function testFlushEndsAtTheTimeoutOfTheClient(): void
    {
        $silent = stream_socket_server('tcp://127.0.0.1:0');
        $options = new Options(lazy: true, timeout: 0.2, readTimeout: 5, logger: fn () => null);
        $app = Client::connect('courant://' . stream_socket_get_name($silent, false), $options);
        $publisher = $app->publisher(maxRetries: 0);
        $publisher->publish('queue:q', 'a');
        $this->expectExceptionMessage('cannot flush in time');
        $publisher->flush();
    }

    /** Runs in a child. It leaves a message as evidence, and stops the worker. */
    private function finish(Message $message): void
    {
        $this->app->publish('queue:' . ($message->exchange ?: 'fragile') . '.done', 'x');
        posix_kill(posix_getppid(), SIGTERM);
    }
}
