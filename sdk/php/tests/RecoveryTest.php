<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Inbox;
use Courant\Message;
use Courant\Options;
use Courant\Outbox;
use Courant\Snooze;
use Courant\Testing\Broker;
use Courant\Transaction;

/** Workers through restarts of the broker and of the application's database. */
final class RecoveryTest extends WorkerCase
{
    /**
     * @testWith [1, 9]
     *           [4, 15]
     */
    public function testAJobCommitsOnceAfterARestart(int $concurrency, int $signal): void
    {
        $this->app->publish('queue:q', 'job', ordering: 'key');
        $this->work(function (Message $message) use ($signal): void {
            $this->note('started');
            $received = $message->received;
            // A claim survives a clean restart. After a crash, the worker claims the job again.
            $this->await(fn () => $signal === SIGTERM
                ? $this->noted('recovered')
                : $received->claimId() !== $received->json['id']);
            $message->throwIfCanceled();
            $this->app->transaction(function (Transaction $transaction) use ($message): void {
                $transaction->publish('queue:next', 'result');
                $transaction->ack($message);
            });
        }, concurrency: $concurrency, lease: 12);
        $this->await(fn () => $this->noted('started'));
        $process = (fn () => $this->process)->call($this->broker);
        proc_terminate($process, $signal);
        $this->await(fn (): bool => !proc_get_status($process)['running']);
        $this->broker->restart();
        $this->note('recovered');
        $this->awaitEmpty();
        self::assertSame(1, $this->noted('started'));
        $this->await(fn (): bool => $this->app->admin->queue('next')->ready === 1);
    }

    public function testASnoozeDuringAnOutageAppliesToTheRedelivery(): void
    {
        $this->app->publish('queue:q', 'job');
        $this->work(function (): void {
            $this->note('started');
            $this->await(fn () => $this->noted('killed'));
            throw new Snooze(3600);
        });
        $this->await(fn () => $this->noted('started'));
        $this->broker->kill();
        $this->note('killed');
        $this->await(fn () => $this->noted('reconnecting'));
        $this->broker->restart();
        $this->await(fn () => $this->app->admin->queue('q')->delayed);
        self::assertSame(1, $this->noted('started'));
    }

    public function testAHandlerThatReturnsBecauseOfALostLeaseRunsAgain(): void
    {
        $this->app->publish('queue:q', 'job');
        $this->work(function (Message $message): void {
            $this->note('started');
            $this->await(fn (): bool => $this->noted('gave up') || $message->cancelReason());
            $this->note('gave up');
        }, lease: 1);
        $this->await(fn () => $this->noted('started'));
        $this->broker->kill();
        $this->await(fn () => $this->noted('gave up'));
        $this->broker->restart();
        $this->awaitEmpty();
        self::assertGreaterThan(1, $this->noted('started'));
    }

    public function testAWorkerContinuesWhenItsUserReturns(): void
    {
        $command = escapeshellarg(getenv('COURANT_BIN') ?: 'courant') . ' user token 2>/dev/null';
        preg_match_all('/\S+$/m', shell_exec("$command; $command"), $words);
        [$token, $ours, , $other] = $words[0];
        $path = sys_get_temp_dir() . '/courant-' . bin2hex(random_bytes(8)) . '.toml';
        $users = "[[users]]\nname = 'app'\ntoken_hashes = ['%s']\nroles = ['admin']\n";
        file_put_contents($path, sprintf($users, $ours));
        $this->broker = Broker::start('--config', $path);
        $this->app = $this->broker->connect(new Options(token: $token, logger: $this->note(...)));
        $this->app->admin->declareQueue('q');
        file_put_contents($path, sprintf($users, $other));
        $this->broker->restart();
        $this->work(fn () => null);
        $this->await(fn () => $this->noted('bad-credentials'));
        file_put_contents($path, sprintf($users, $ours));
        $this->broker->restart();
        unlink($path);
        $this->app->publish('queue:q', 'job');
        $this->awaitEmpty();
    }

    public function testTheOutboxRollsBackAndADatabaseRestartCostsOneAttempt(): void
    {
        [$postgres, $state] = [new Postgres(), new \stdClass()];
        try {
            $this->app->admin->changeQueue('q', new QueueSettings(maxAttempts: 2, retryDelay: 0.1));
            $this->work(function (Message $message) use ($state): void {
                $state->pdo->beginTransaction();
                (new Inbox($state->pdo))->record($message);
                (new Outbox($state->pdo))->publish('queue:next', 'result');
                $message->payload === 'commit' ? $state->pdo->commit() : $state->pdo->rollBack();
            }, onFork: fn () => $state->pdo = $postgres->connect());
            $this->app->publish('queue:q', 'rollback');
            $this->awaitEmpty();
            $postgres->control('restart');
            array_map(fn () => $this->app->publish('queue:q', 'commit'), range(1, 10));
            $this->awaitEmpty();
            self::assertSame(10, $postgres->count('courant_inbox'));
            self::assertSame(10, $postgres->count('courant_outbox'));
            self::assertSame(1, $this->noted('failed with'));
        } finally {
            $postgres->remove();
        }
    }
}
