<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Client;
use Courant\Exception\TimeoutException;
use Courant\Message;
use Courant\Options;

/** Handlers that continue after a commit has failed. */
final class CommitTest extends WorkerCase
{
    private int $proxy = 0;

    protected function tearDown(): void
    {
        $this->stopProxy();
        parent::tearDown();
    }

    private function stopProxy(): void
    {
        if ($this->proxy > 0) {
            posix_kill($this->proxy, SIGKILL);
            pcntl_waitpid($this->proxy, $status);
        }
        unset($status);
        $this->proxy = 0;
    }

    /**
     * @testWith [true, "first"]
     *           [false, "second"]
     */
    public function testASecondCompleteResolvesATimeout(bool $forwards, string $stored): void
    {
        $id = $this->app->publish('queue:q', 'job')->id;
        $this->connectByProxy($forwards)->drain('queue:q', function (Message $message): void {
            try {
                $message->complete('first');
            } catch (TimeoutException) {
                $message->complete('second');
                $this->note('completed');
            }
        });
        self::assertSame([1, 0], [$this->noted('completed'), $this->noted('courant:')]);
        self::assertSame($stored, $this->app->result($id)->data());
        self::assertSame(1, $this->app->admin->queue('q/results')->ready);
    }

    public function testTheOutcomeStaysUnknownIfTheBrokerIsUnreachable(): void
    {
        $this->app->publish('queue:q', 'job');
        $errors = [];
        $handler = function (Message $message) use (&$errors): void {
            foreach (['first', 'second'] as $value) {
                try {
                    $message->complete($value);
                } catch (TimeoutException $error) {
                    $errors[] = [$error->unknown, str_contains($error->getMessage(), 'was not')];
                }
                $this->stopProxy();
            }
        };
        try {
            $this->connectByProxy(forwards: true)->drain('queue:q', $handler);
        } catch (TimeoutException) {
            $this->note('the worker cannot reach the broker either');
        }
        self::assertSame([[true, false], [true, false]], $errors);
    }

    public function testAJobRunsAgainIfItsHandlerIgnoresALostCommit(): void
    {
        $this->app->admin->changeQueue('q', new QueueSettings(retryDelay: 0.001));
        $id = $this->app->publish('queue:q', 'job')->id;
        $app = $this->connectByProxy(forwards: false);
        $this->await(function () use ($app, $id): bool {
            $app->drain('queue:q', function (Message $message): void {
                try {
                    $message->complete($message->attempt);
                } catch (TimeoutException) {
                    return;
                }
            });
            return $this->app->jobStatus($id)->state === 'acked';
        });
        self::assertSame(1, $this->app->result($id)->data());
    }

    public function testDrainReportsALostLeaseWithoutSleeping(): void
    {
        $this->app->publish('queue:q', 'job');
        $script = <<<'PHP'
            require $argv[1];
            $app = Courant\Client::connect($argv[2]);
            $app->drain('queue:q', function (Courant\Message $message) use ($app): void {
                while ($app->jobStatus($message->id)->state === 'delivered') {
                    time_nanosleep(0, 20_000_000);
                }
                try {
                    $message->complete(1);
                } catch (Throwable $error) {
                    exit($error::class);
                }
            }, lease: 1);
            PHP;
        $command = [
            PHP_BINARY, '-d', 'disable_functions=usleep', '-r', $script,
            __DIR__ . '/../tools/autoload.php', $this->broker->url(),
        ];
        $output = exec(implode(' ', array_map(escapeshellarg(...), $command)));
        self::assertSame('Courant\Exception\CanceledException', $output);
    }

    /** Returns a client that receives no response to its first commit. */
    private function connectByProxy(bool $forwards): Client
    {
        $listener = stream_socket_server('tcp://127.0.0.1:0');
        if (($this->proxy = pcntl_fork()) === 0) {
            try {
                while ($client = stream_socket_accept($listener)) {
                    $this->relay($client, $forwards);
                }
            } finally {
                posix_kill(posix_getpid(), SIGKILL);
            }
        }
        $url = 'courant://' . stream_socket_get_name($listener, false);
        $options = new Options(declare: true, timeout: 2, logger: $this->note(...));
        return Client::connect($url, $options);
    }

    /** @param resource $client */
    private function relay($client, bool $forwards): void
    {
        $server = stream_socket_client(str_replace('courant:', 'tcp:', $this->broker->url()));
        do {
            [$ready, $none] = [[$client, $server], null];
            stream_select($ready, $none, $none, null);
            $data = fread(reset($ready), 8192);
            if (str_contains($data, '/commit') && !$this->noted('held')) {
                $this->note('held');
                fwrite($server, $forwards ? $data : '');
                $forwards ? stream_copy_to_stream($client, $server) : stream_get_contents($client);
                return;
            }
        } while (fwrite(reset($ready) === $client ? $server : $client, $data));
    }
}
