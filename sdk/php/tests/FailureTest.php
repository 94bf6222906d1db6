<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\JobFailure;
use Courant\Reject;

/** The details of failed attempts. */
final class FailureTest extends WorkerCase
{
    public function testAStackHasEachCauseWithinItsLimit(): void
    {
        $id = $this->publishJob();
        $this->app->drain('queue:q', function (): void {
            try {
                self::throwAt(200, 'secret');
            } catch (\LogicException $cause) {
                throw new Reject("a\x1e\xff" . str_repeat('€', 5000), 0, $cause);
            }
        });
        $failure = $this->awaitFailure($id);
        self::assertStringStartsWith("a \u{fffd}€", $failure->reason);
        self::assertLessThanOrEqual(512, strlen($failure->reason));
        $stack = $failure->stack;
        $pattern = '/^LogicException: root .*#0 .*throwAt.*…\n\nNext Courant.Reject: a.*#0 /su';
        self::assertMatchesRegularExpression($pattern, $stack);
        self::assertLessThanOrEqual(4000, strlen($stack));
        self::assertStringNotContainsString('secret', $stack);
    }

    public function testControlCharactersDoNotCostTheDetails(): void
    {
        $id = $this->publishJob();
        $this->app->drain('queue:q', function (): void {
            for ($error = null, $count = 0; $count < 4; $count++) {
                $error = new \LogicException(str_repeat("\x01", 1000), 0, $error);
            }
            throw $error;
        });
        self::assertStringStartsWith('LogicException:  ', $this->awaitFailure($id)->stack);
    }

    public function testAKilledChildHasAHostAndADuration(): void
    {
        $id = $this->publishJob();
        $this->work(fn () => sleep(60), timeout: 0.1);
        $failure = $this->awaitFailure($id);
        self::assertSame(['', gethostname()], [$failure->stack, $failure->host]);
        self::assertGreaterThan(2, $failure->duration);
    }

    private function publishJob(): string
    {
        $this->app->admin->changeQueue('q', new QueueSettings(maxAttempts: 1));
        return $this->app->publish('queue:q', 'job')->id;
    }

    private function awaitFailure(string $id): JobFailure
    {
        $this->await(fn (): bool => $this->app->jobStatus($id)->state === 'dead');
        return $this->app->jobStatus($id)->failures[0];
    }

    private static function throwAt(int $depth, string $argument): void
    {
        $depth === 0 ? throw new \LogicException('root') : self::throwAt($depth - 1, $argument);
    }
}
