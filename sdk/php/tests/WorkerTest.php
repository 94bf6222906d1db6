<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Internal\Worker\Settings;
use Courant\Internal\Worker\Worker;
use Courant\Options;
use Courant\Testing\Broker;
use PHPUnit\Framework\TestCase;

/** Drives a worker step by step, so that a test can pause it. */
final class WorkerTest extends TestCase
{
    public function testAMessageWhoseLeaseExpiredDuringAPauseIsNotStarted(): void
    {
        $log = new \ArrayObject();
        $broker = Broker::start();
        $app = $broker->connect(new Options(logger: $log->append(...)));
        $app->admin->declareQueue('q', new QueueSettings(maxAttempts: 1));
        $session = (fn () => $this->session)->call($app);
        $worker = new Worker($session, new Settings(fn () => null, lease: 0.5), 'q');
        $channel = (fn () => $this->channel)->call($worker);
        // The first claim ends after 0.1 s. Only a later one waits until the message is published.
        $isWaiting = fn (): bool => $channel->isWorking() && $channel->connection->hasSent();
        try {
            self::await(fn (): bool => $worker->advance() ?? $isWaiting());
            $app->publish('queue:q', 'job');
            self::await(fn (): bool => array_sum($app->admin->queue('q')->removed) > 0);
            self::await(fn (): bool => $worker->advance() ?? $worker->isHandling() || count($log));
            self::assertFalse($worker->isHandling());
            self::assertStringContainsString('lost the lease', $log[0]);
        } finally {
            $worker->killChildren();
        }
    }

    /** @param \Closure(): bool $condition */
    private static function await(\Closure $condition): void
    {
        for ($deadline = time() + 30; !$condition(); usleep(10_000)) {
            self::assertLessThan($deadline, time());
        }
    }
}
