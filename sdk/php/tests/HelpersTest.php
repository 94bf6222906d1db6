<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Bytes;
use Courant\Client;
use Courant\Codec\Json;
use Courant\Exception\BrokerException;
use Courant\Exception\CanceledException;
use Courant\Exception\ConfigException;
use Courant\Exception\DecodeException;
use Courant\Message;
use Courant\Options;
use Courant\Properties;
use Courant\Reject;
use Courant\Snooze;
use Courant\Testing\Broker;
use Courant\Testing\Job;
use Courant\Testing\Outcome;
use Courant\Transaction;
use PHPUnit\Framework\TestCase;

/** The test broker's `jobs`, `call`, `runAll`, `advance` and `deliverTwice`. */
final class HelpersTest extends TestCase
{
    private Broker $broker;
    private Client $app;

    protected function setUp(): void
    {
        $this->broker = Broker::start();
        $this->app = $this->broker->connect();
    }

    protected function tearDown(): void
    {
        // The trace of an exception can keep the object alive.
        $this->broker->kill();
        unset($this->app, $this->broker);
    }

    public function testJobsListsTypedJobsWithoutConsumingThem(): void
    {
        $due = new \DateTimeImmutable('2099-01-01');
        $later = new Properties(deliverAt: $due);
        $id = $this->app->publish('queue:q', new Order(1), properties: $later)->id;
        $this->app->publish('queue:q', new Order(2), headers: ['tenant' => 'a']);
        [$first, $second] = $this->broker->jobs('queue:q', Order::class);
        self::assertEquals([$id, new Order(1), $due], [$first->id, $first->data, $first->due]);
        self::assertSame([['tenant' => 'a'], null], [$second->headers, $second->due]);
        self::assertSame(['delayed 0', 'ready 0'], $this->states('queue:q'));
        $id = $this->app->publish('queue:q', 'no order')->id;
        $error = self::thrown(fn () => $this->broker->jobs('queue:q', Order::class));
        self::assertStringContainsString("cannot list job $id", $error->getMessage());
    }

    public function testJobsReadsLongQueuesAndLongPayloads(): void
    {
        $values = range(0, 2099);
        [$values[2000], $values[2050]] = [str_repeat('€', 800_000), [str_repeat('é', 600)]];
        $publisher = $this->app->publisher();
        array_map(fn (mixed $value) => $publisher->publish('queue:q', $value), $values);
        $publisher->flush();
        self::assertTrue($values === array_column($this->broker->jobs('queue:q'), 'data'));
    }

    public function testAMissingQueueHasNoJobsAndIsNotCreated(): void
    {
        self::assertSame([], $this->broker->jobs('queue:q'));
        self::assertSame(0, $this->broker->runAll(['queue:q' => self::fail(...)]));
        self::assertSame([], $this->queueNames());
    }

    public function testCallReturnsTheOutcomeAndDeletesItsQueues(): void
    {
        self::assertEquals(new Outcome('acked'), $this->broker->call(fn () => 7, ''));
        $rejected = $this->broker->call(fn () => throw new Reject('no address'), '');
        self::assertEquals(new Outcome('rejected', reason: 'no address'), $rejected);
        $snoozed = $this->broker->call(fn () => throw new Snooze(minutes: 5), '');
        self::assertEquals(new Outcome('snoozed', delay: 300), $snoozed);
        $completes = static function (Message $job): void {
            $job->complete([$job->data(), $job->properties->headers['tenant']]);
            throw new Reject('too late');
        };
        $done = $this->broker->call($completes, 2, ['tenant' => 'a'], new Properties(delay: 3600));
        self::assertEquals(new Outcome('acked', [2, 'a']), $done);
        self::assertSame([], $this->queueNames());
    }

    public function testCallThrowsTheHandlersOwnError(): void
    {
        $error = new \LogicException('broken');
        $call = fn (\Closure $it) => self::thrown(fn () => $this->broker->call($it, 'text'));
        self::assertSame($error, $call(fn () => throw $error));
        self::assertInstanceOf(DecodeException::class, $call(fn (Message $job) => $job->json()));
        $cancels = fn (Message $job) => $this->app->cancel($job->id) && $job->complete(1);
        self::assertInstanceOf(CanceledException::class, $call($cancels));
        self::assertSame([], $this->queueNames());
    }

    public function testCallSupportsMiddlewareTransactionsAndPublishers(): void
    {
        $publisher = $this->app->publisher();
        $announces = static function (Message $job, \Closure $next) use ($publisher): mixed {
            $publisher->publish('queue:q', 'first');
            return $next($job);
        };
        $handler = fn (Message $job) => $this->app->transaction(
            fn (Transaction $commit) => [$commit->publish('queue:q', 'second'), $commit->ack($job)],
        );
        $outcome = $this->broker->call($handler, '', middleware: [$announces]);
        self::assertEquals(new Outcome('acked'), $outcome);
        $output = array_column($this->broker->jobs('queue:q'), 'data');
        self::assertSame(['first', 'second'], $output);
    }

    public function testTheHelpersUseTheCodecsOfAGivenClient(): void
    {
        $client = $this->broker->connect(new Options(codecs: ['x/own' => new Json()]));
        $properties = new Properties(contentType: 'x/own');
        $this->app->publish('queue:q', new Bytes('[7]'), properties: $properties);
        self::assertSame([7], $this->broker->jobs('queue:q', client: $client)[0]->data);
        $handler = fn (Message $job) => self::assertSame([7], $job->data());
        self::assertSame(1, $this->broker->runAll(['queue:q' => $handler], client: $client));
    }

    public function testRunAllFollowsNewJobsAndLeavesDelayedOnes(): void
    {
        $this->app->admin->declareQueue('b', new QueueSettings(maxAttempts: 5));
        $this->app->publish('queue:a', 0, delay: 3600);
        $this->app->publish('queue:a', 1);
        self::assertSame(3, $this->broker->runAll([
            'queue:b/dead' => fn () => throw new Snooze(hours: 1),
            'queue:b' => fn () => throw new Reject(),
            'queue:a' => fn () => $this->app->publish('queue:b', 2),
        ]));
        self::assertSame(['delayed 0'], $this->states('queue:a'));
        self::assertSame(['delayed 0'], $this->states('queue:b/dead'));
    }

    public function testRunAllStopsAtAFailureWhoseDelayTheBrokerKeeps(): void
    {
        $this->app->admin->declareQueue('q', new QueueSettings(retryDelay: 3600));
        foreach (['a', 'a', 'b'] as $key) {
            $this->app->publish('queue:q', '', ordering: $key);
        }
        $error = new \LogicException('broken');
        $fails = fn () => throw $error;
        $run = fn () => $this->broker->runAll(['queue:q' => $fails]);
        self::assertSame($error, self::thrown($run));
        self::assertSame(1, $this->broker->runAll(['queue:q' => fn () => null]));
        self::assertSame(['delayed 1', 'blocked 0'], $this->states('queue:q'));
    }

    public function testRunAllDeadLettersAnUndecodableJobAndNamesTheCause(): void
    {
        $properties = new Properties(contentType: 'application/json');
        $this->app->publish('queue:q', new Bytes('{'), properties: $properties);
        $error = self::thrown(fn () => $this->broker->runAll(['queue:q' => fn () => null]));
        self::assertStringContainsString('as application/json: Syntax', $error->getMessage());
        self::assertSame(1, $this->app->admin->queue('q/dead')->ready);
    }

    public function testRunAllFailsOnlyIfAJobIsReadyAfterMaxJobs(): void
    {
        $enqueue = fn () => $this->app->publish('queue:q', '');
        $enqueue();
        $error = self::thrown(fn () => $this->broker->runAll(['queue:q' => $enqueue], maxJobs: 3));
        self::assertStringContainsString('maxJobs (3), but queue:q', $error->getMessage());
        self::assertSame(['ready 0'], $this->states('queue:q'));
        self::assertSame(1, $this->broker->runAll(['queue:q' => fn () => null], maxJobs: 1));
    }

    public function testRunAllSkipsAPausedQueueAndRejectsInvalidArguments(): void
    {
        $this->app->admin->declareQueue('q', new QueueSettings(paused: true));
        $this->app->publish('queue:q', '');
        self::assertSame(0, $this->broker->runAll(['queue:q' => self::fail(...)]));
        $invalid = [[['topic:t' => 'abs']], [['queue:q' => 7]], [['abs']], [[], 'maxJobs' => 0]];
        foreach ($invalid as $arguments) {
            $error = self::thrown(fn () => $this->broker->runAll(...$arguments));
            self::assertInstanceOf(ConfigException::class, $error);
        }
    }

    public function testADelayStartsAtTheAdvancedClock(): void
    {
        $this->broker->advance(30 * 86400);
        $this->app->publish('queue:q', 'a', delay: 7200);
        $this->broker->advance(3600, client: $this->app);
        $this->broker->restart();
        self::assertSame(['delayed 0'], $this->states('queue:q'));
        $this->broker->advance(3600);
        self::assertSame(['ready 0'], $this->states('queue:q'));
    }

    public function testRunAllRetriesAfterAdvance(): void
    {
        $this->app->admin->declareQueue('q', new QueueSettings(retryDelay: 3600));
        $this->app->publish('queue:q', 'a');
        $broken = new \RuntimeException('broken');
        $handlers = ['queue:q' => fn (Message $job) => $job->attempt === 1 ? throw $broken : null];
        self::assertSame($broken, self::thrown(fn () => $this->broker->runAll($handlers)));
        self::assertSame(0, $this->broker->runAll($handlers));
        $this->broker->advance(3600);
        self::assertSame(1, $this->broker->runAll($handlers));
        self::assertSame([], $this->states('queue:q'));
    }

    public function testRunAllRunsEachJobTwice(): void
    {
        $seen = [];
        $record = static function (Message $job) use (&$seen): void {
            $seen[] = $job->data();
        };
        $this->broker->deliverTwice();
        $this->app->publish('queue:q', 'a');
        $this->app->publish('queue:q', 'b');
        self::assertSame(4, $this->broker->runAll(['queue:q' => $record]));
        self::assertSame('acked', $this->broker->call($record, 'c')->state);
        $this->broker->deliverTwice(false, client: $this->app);
        $this->app->publish('queue:q', 'd');
        self::assertSame(1, $this->broker->runAll(['queue:q' => $record]));
        sort($seen);
        self::assertSame(['a', 'a', 'b', 'b', 'c', 'd'], $seen);
    }

    public function testArgumentsReplaceTestMode(): void
    {
        $ordinary = Broker::start('--log', 'warn');
        foreach ([fn () => $ordinary->advance(1), $ordinary->deliverTwice(...)] as $request) {
            $error = self::thrown($request);
            self::assertInstanceOf(BrokerException::class, $error);
            self::assertStringContainsString('--test-mode', $error->getMessage());
        }
        $ordinary->kill();
        $broker = Broker::start('--log', 'warn', '--test-mode');
        $broker->advance(1);
        $broker->deliverTwice();
        $broker->kill();
        foreach ([-1, NAN] as $seconds) {
            $error = self::thrown(fn () => $this->broker->advance($seconds));
            self::assertInstanceOf(ConfigException::class, $error);
        }
    }

    public function testAFatalErrorStopsTheBroker(): void
    {
        $script = 'require $argv[1]; $broker = Courant\Testing\Broker::start();'
            . 'echo (fn () => $this->directory)->call($broker), "\n";'
            . 'ini_set("memory_limit", "8M"); str_repeat("x", 1 << 26);';
        $command = [PHP_BINARY, '-r', $script, __DIR__ . '/../tools/autoload.php'];
        exec(implode(' ', array_map(escapeshellarg(...), $command)) . ' 2>/dev/null', $output);
        self::assertStringContainsString('courant-test-', $output[0]);
        self::assertDirectoryDoesNotExist($output[0]);
    }

    /** @return list<string> */
    private function states(string $queue): array
    {
        $describe = static fn (Job $job): string => "$job->state $job->attempts";
        return array_map($describe, $this->broker->jobs($queue));
    }

    /** @return list<string> */
    private function queueNames(): array
    {
        return array_column([...$this->app->admin->queues()], 'name');
    }

    private static function thrown(\Closure $call): \Throwable
    {
        try {
            $call();
        } catch (\Throwable $error) {
            return $error;
        }
        self::fail('nothing was thrown');
    }
}
