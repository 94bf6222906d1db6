<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Message;

/** What a worker does with the canceled jobs that it holds. */
final class CancelTest extends WorkerCase
{
    public function testABufferedJobDoesNotStart(): void
    {
        $this->app->publish('queue:q', 'first');
        $id = $this->app->publish('queue:q', 'second')->id;
        $this->app->publish('queue:q', 'third');
        $this->work(function (Message $message) use ($id): void {
            $this->note("started $message->payload");
            if ($message->payload === 'first') {
                $this->await(fn (): bool => $this->app->admin->queue('q')->unacked === 3);
                $this->app->cancel($id);
                usleep(200_000);
            }
        }, buffer: 2);
        $this->await(fn () => $this->noted('started third'));
        self::assertSame(0, $this->noted('started second'));
    }

    public function testAHungChildIsEndedBeforeItsKeyIsReleased(): void
    {
        $this->app->publish('queue:q', 'first', ordering: 'key');
        $this->app->publish('queue:q', 'second', ordering: 'key');
        $this->work(function (Message $message): void {
            if ($message->payload === 'first') {
                $this->app->cancel($message->id);
                sleep(60);
            }
            $this->note("second started after {$this->noted('ended the handler')} kill");
        }, concurrency: 2, lease: 3);
        $this->await(fn () => $this->noted('ended the handler'));
        $killedAt = microtime(true);
        $this->await(fn () => $this->noted('second started'));
        // Without a release, the broker would keep the key for 8 more seconds.
        self::assertLessThan(6, microtime(true) - $killedAt);
        self::assertSame([1, 0], [$this->noted('after 1 kill'), $this->noted('failed')]);
    }
}
