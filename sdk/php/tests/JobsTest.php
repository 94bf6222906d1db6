<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Bytes;
use Courant\Exception\BrokerException;
use Courant\Exception\ConfigException;
use Courant\Internal\EnvelopeFields;
use Courant\Message;
use Courant\Reject;
use Courant\Transaction;

/** Job status, cancel and results, beyond the shared scenarios. */
final class JobsTest extends WorkerCase
{
    public function testTheStatusDescribesADeadLetter(): void
    {
        $this->app->admin->changeQueue('q', new QueueSettings(maxAttempts: 3));
        $id = $this->app->publish('queue:q', 'job')->id;
        $this->app->drain('queue:q', fn () => throw new Reject('no address'));
        $this->await(fn (): bool => $this->app->jobStatus($id)->state === 'dead');
        $status = $this->app->jobStatus($id);
        self::assertSame(['q/dead' => $id], array_column($status->copies, 'firstId', 'queue'));
        $reasons = array_column($status->events, 'reason', 'event');
        self::assertSame('no address', $reasons['failed']);
        self::assertSame('unknown', $this->app->jobStatus($id, 'next')->state);
        self::assertFalse($this->app->cancel($id, 'next'));
        self::assertTrue($this->app->cancel($id, 'q/dead'));
    }

    public function testAJobHasOneResultOfLimitedSizeThatOutlastsARestart(): void
    {
        $id = $this->app->publish('queue:q', 'job')->id;
        $largest = str_repeat("\xff", 1 << 20);
        $this->app->drain('queue:q', function (Message $message) use ($largest): void {
            foreach (["$largest!", $largest, 'second'] as $bytes) {
                try {
                    $message->complete(new Bytes($bytes));
                } catch (ConfigException $error) {
                    $this->note($error->getMessage());
                }
            }
        });
        self::assertSame([1, 1], [$this->noted('1048577 bytes'), $this->noted('already acked')]);
        self::assertSame(0, $this->noted('courant:'));
        $this->broker->restart();
        self::assertTrue($this->app->result($id)->data() === $largest);
    }

    public function testAMissingResultsQueueGetsATtl(): void
    {
        foreach ([$this->app, $this->broker->connect()] as $app) {
            $app->admin->declareQueue('q/results', new QueueSettings(messageTtl: 600));
            foreach ([600, 86400] as $ttl) {
                $id = $app->publish('queue:q', 'job')->id;
                $app->drain('queue:q', fn (Message $message) => $message->complete(null));
                self::assertNull($app->result($id)->data());
                self::assertEquals($ttl, $app->admin->queue('q/results')->settings->messageTtl);
                $app->admin->delete('queue:q/results');
            }
        }
    }

    public function testACanceledJobCannotComplete(): void
    {
        $id = $this->app->publish('queue:q', 'job')->id;
        $this->app->drain('queue:q', function (Message $message): void {
            $this->app->cancel($message->id);
            $message->complete(1);
        });
        self::assertSame(1, $this->noted('CanceledException'));
        $this->expectExceptionMessage("job $id has no result: it was canceled");
        $this->app->result($id);
    }

    public function testAJobWhoseLeaseHasExpiredCannotComplete(): void
    {
        $id = $this->app->publish('queue:q', 'job')->id;
        $this->app->drain('queue:q', function (Message $message) use ($id): void {
            $this->await(fn (): bool => $this->app->jobStatus($id)->state !== 'delivered');
            try {
                $message->complete(1);
            } finally {
                $this->app->cancel($id);
            }
        }, lease: 1);
        self::assertSame(1, $this->noted('CanceledException'));
    }

    public function testAnUnknownIdMayBeAMissingPermission(): void
    {
        $this->expectExceptionMessage('consume permission');
        $this->app->result('1234');
    }

    public function testAResultFromAnotherSdkCanHaveAnInfiniteHeader(): void
    {
        $json = '{"headers":{"low":{"float":"-inf"},"high":{"float":"inf"}}}';
        $headers = EnvelopeFields::fromJson($json)->properties->headers;
        self::assertSame(['low' => -INF, 'high' => INF], $headers);
    }

    public function testAHandlerContinuesAfterComplete(): void
    {
        $this->app->publish('queue:q', 1.3);
        $this->app->publish('queue:q', 0);
        $this->work(function (Message $message): void {
            $message->complete('done');
            $message->sleep($message->data());
            $this->note('finished');
        }, lease: 3);
        $this->await(fn (): bool => $this->noted('finished') === 2);
        self::assertSame(0, $this->noted('courant:'));
    }

    public function testACancelReachesAHandlerWhoseTransactionHasFailed(): void
    {
        $this->app->publish('queue:q', 'job');
        $this->work(function (Message $message): void {
            try {
                $this->app->transaction(function (Transaction $transaction) use ($message): void {
                    $transaction->ack($message);
                    $transaction->publish('queue:missing', 'next');
                });
            } catch (BrokerException) {
                $this->app->cancel($message->id);
                $message->sleep(60);
            }
        }, lease: 3);
        $this->await(fn () => $this->noted('CanceledException'));
    }
}
