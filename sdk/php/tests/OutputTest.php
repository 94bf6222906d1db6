<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Exception\BrokerException;
use Courant\Exception\PublisherFullException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Trouble;
use Courant\Options;
use Courant\Reject;
use Courant\Testing\Broker;
use Courant\WhenFull;

/** A handler's messages, and which errors cost its job no attempt. */
final class OutputTest extends WorkerCase
{
    /**
     * @testWith ["queue:missing", null, 0]
     *           ["queue:next", 5, 25]
     */
    public function testARejectWaitsForTheFlush(string $to, ?float $rate, int $stored): void
    {
        $publisher = $this->app->publisher(rate: $rate);
        $this->app->publish('queue:q', 'job');
        $this->work(function () use ($publisher, $to): void {
            array_map(fn (int $number) => $publisher->publish($to, $number), range(1, 25));
            throw new Reject('invalid');
        });
        $this->awaitEmpty();
        self::assertSame($stored, $this->app->admin->queue('next')->ready);
        self::assertSame($stored === 0 ? 1 : 0, $this->noted('publisher failed'));
    }

    public function testAPermanentErrorDoesNotHideAFullQueue(): void
    {
        $this->app->admin->changeQueue('next', new QueueSettings(maxLength: 1));
        $this->app->publish('queue:next', 'filler');
        $this->app->publish('queue:q', 'job');
        $publisher = $this->app->publisher(maxRetries: 0);
        $this->app->drain('queue:q', function () use ($publisher): void {
            $publisher->publish('queue:missing', 'x');
            $publisher->publish('queue:next', 'x');
            throw new Reject('invalid');
        });
        self::assertSame(1, $this->noted('postponed'));
    }

    /**
     * @testWith ["healthy"]
     *           ["alarm"]
     *           ["down"]
     */
    public function testAFullPublisherIsTroubleOnlyIfTheBrokerIsToBlame(string $state): void
    {
        $config = sys_get_temp_dir() . '/' . uniqid('courant-') . '.toml';
        $minimum = $state === 'alarm' ? '1000 TiB' : '0 B';
        file_put_contents($config, "[limits]\ndisk_free_min_bytes = \"$minimum\"\n");
        $other = Broker::start('--config', $config);
        unlink($config);
        $remote = $other->connect(new Options(timeout: 2, logger: $this->note(...)));
        $remote->admin->declareQueue('out');
        $rate = $state === 'healthy' ? 0.001 : null;
        $publisher = $remote->publisher(queueSize: 1, whenFull: WhenFull::Fail, rate: $rate);
        if ($state === 'down') {
            $other->kill();
        }
        $this->await(function () use ($publisher, $state): bool {
            try {
                $publisher->publish('queue:out', 'x');
                return false;
            } catch (PublisherFullException $error) {
                return Trouble::explains($error) === ($state !== 'healthy');
            }
        });
    }

    public function testASlowPublisherIsNotTheBrokersFault(): void
    {
        $this->app->admin->declareQueue('paced', new QueueSettings(durable: false));
        $publisher = $this->app->publisher(rate: 10);
        // A busy machine can delay a confirm for so long that the publisher counts as stalled.
        for ([$tries, $isTrouble] = [0, true]; $isTrouble && $tries < 5; $tries++) {
            while ($publisher->stats()['pending'] < 30) {
                $publisher->publish('queue:paced', 'x');
            }
            try {
                $publisher->flush(1);
                self::fail('the flush ended early');
            } catch (TimeoutException $error) {
                $isTrouble = Trouble::explains($error);
            }
        }
        self::assertFalse($isTrouble);
    }

    public function testTheClientWaitsForABrokerThatHasTooMuchToWrite(): void
    {
        self::assertTrue((new BrokerException(604, 'too-many-in-flight', ''))->isUnavailable());
    }
}
