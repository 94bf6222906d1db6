<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Bytes;
use Courant\Message;
use Courant\Properties;
use Courant\Reject;

/** Ordinary code in a handler. */
final class HandlerTest extends WorkerCase
{
    public function testAPublisherIsFlushedBeforeTheAck(): void
    {
        $publisher = $this->app->publisher(rate: 2000);
        $this->app->publish('queue:q', 'job');
        $this->work(fn () => array_map(
            fn (int $number) => $publisher->publish('queue:next', $number),
            range(1, 500),
        ));
        $this->awaitEmpty();
        self::assertSame(500, $this->app->admin->queue('next')->ready);
    }

    public function testAFailedFlushFailsTheAttempt(): void
    {
        $publisher = $this->app->publisher();
        $this->app->publish('queue:q', 'job');
        $this->work(fn () => $publisher->publish('queue:missing', 'result'));
        $this->await(fn () => $this->app->admin->queue('q')->delayed);
    }

    public function testAHandlerCanEndItsOwnChild(): void
    {
        $this->app->publish('queue:q', 'job');
        $this->work(function (): void {
            $pid = pcntl_fork();
            if ($pid === 0) {
                $this->await(fn (): bool => false);
            }
            posix_kill($pid, SIGTERM);
            pcntl_waitpid($pid, $status);
            $this->note('signal ' . pcntl_wtermsig($status));
        });
        $this->await(fn () => $this->noted('signal ' . SIGTERM));
    }

    public function testAFailureOfOnForkCostsNoAttempt(): void
    {
        $this->app->admin->changeQueue('q', new QueueSettings(maxAttempts: 1));
        $this->app->publish('queue:q', 'job');
        $onFork = fn (): int => $this->noted('is down') ?: throw new \Exception('it is down');
        $this->work(fn () => $this->note('handled'), onFork: $onFork);
        $this->awaitEmpty();
        self::assertSame(1, $this->noted('handled'));
    }

    public function testDrainKeepsAnUndecodableMessage(): void
    {
        $this->app->publish('queue:q', ['item' => 'tea']);
        $this->app->admin->declareQueue('q/dead');
        $this->app->drain('queue:q', fn (Message $message) => $message->data(Order::class));
        $this->await(fn () => $this->app->admin->queue('q/dead')->ready);
    }

    public function testCompressedJsonReachesTheHandler(): void
    {
        $properties = new Properties(contentType: 'application/json', contentEncoding: 'gzip');
        $this->app->publish('queue:q', new Bytes(gzencode('[7]')), properties: $properties);
        $this->app->drain('queue:q', fn (Message $job) => $this->note(gzdecode($job->payload)));
        self::assertSame(1, $this->noted('[7]'));
    }

    /**
     * @testWith ["gzip", 1]
     *           ["ISO-8859-1", 0]
     */
    public function testAnEncodingDoesNotHideAFailedDecode(string $encoding, int $starts): void
    {
        $properties = new Properties(contentType: 'application/json', contentEncoding: $encoding);
        $this->app->publish('queue:q', new Bytes("\"\xe9\""), properties: $properties);
        $this->app->drain('queue:q', function (Message $job): void {
            $this->note('started');
            $job->data();
        });
        self::assertSame([$starts, 1], [$this->noted('started'), $this->noted('DecodeException')]);
    }

    public function testAFailureOfALocalPublisherFailsTheAttempt(): void
    {
        $this->app->publish('queue:q', 'job');
        $this->work(fn () => $this->app->publisher()->publish('queue:missing', 'result'));
        $this->await(fn () => $this->app->admin->queue('q')->delayed);
    }

    public function testDrainFlushesBeforeTheAck(): void
    {
        $publisher = $this->app->publisher();
        $this->app->admin->changeQueue('q', new QueueSettings(retryDelay: 3600));
        $this->app->publish('queue:q', 'job');
        $this->app->drain('queue:q', fn () => $publisher->publish('queue:missing', 'result'));
        self::assertSame(1, $this->app->admin->queue('q')->delayed);
    }

    /**
     * @testWith ["queue:missing", null]
     *           ["queue:next", 0.001]
     */
    public function testAFailedOrSlowFlushDoesNotReplaceAReject(string $to, ?float $rate): void
    {
        $publisher = $this->app->publisher(rate: $rate);
        $this->app->publish('queue:q', 'job');
        $this->work(function () use ($publisher, $to): void {
            array_map(fn (int $number) => $publisher->publish($to, $number), range(1, 3));
            throw new Reject('invalid');
        });
        $this->awaitEmpty();
        self::assertSame(1, $this->noted('publisher failed'));
    }
}
