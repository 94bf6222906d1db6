<?php

declare(strict_types=1);

namespace Courant\Testing;

use Courant\Client;
use Courant\Exception\BrokerException;
use Courant\Exception\ConfigException;
use Courant\Exception\DecodeException;
use Courant\Internal\Clock;
use Courant\Internal\Testing\Listing;
use Courant\Internal\Testing\Runs;
use Courant\Message;
use Courant\Options;
use Courant\Properties;

/**
 * A real broker for tests, with a temporary data directory and free ports on loopback. It runs the
 * program that the environment variable COURANT_BIN names, or else `courant` from PATH.
 *
 * Destroying the object stops the broker and deletes its data.
 */
final class Broker
{
    private const FATAL_ERRORS = E_ERROR | E_PARSE | E_COMPILE_ERROR | E_USER_ERROR;

    private string $address = '127.0.0.1:0';
    /** @var ?resource */
    private $process = null;
    private readonly string $directory;
    private readonly int|false $owner;

    /** @param list<string> $arguments Additional arguments for `courant serve`. */
    private function __construct(private readonly array $arguments)
    {
        $this->directory = sys_get_temp_dir() . '/courant-test-' . bin2hex(random_bytes(8));
        $this->owner = getmypid();
        mkdir($this->directory, 0700);
        // PHP calls no destructors after a fatal error, other than an uncaught exception.
        $broker = \WeakReference::create($this);
        register_shutdown_function(static function () use ($broker): void {
            $last = error_get_last() ?? ['type' => 0, 'message' => ''];
            $isUncaught = str_starts_with($last['message'], 'Uncaught ');
            if (($last['type'] & self::FATAL_ERRORS) !== 0 && !$isUncaught) {
                $broker->get()?->__destruct();
            }
        });
    }

    public function __destruct()
    {
        if ($this->owner !== getmypid() || !is_dir($this->directory)) {
            return;
        }
        $this->kill();
        $tree = new \RecursiveDirectoryIterator($this->directory, \FilesystemIterator::SKIP_DOTS);
        $files = new \RecursiveIteratorIterator($tree, \RecursiveIteratorIterator::CHILD_FIRST);
        foreach ($files as $file) {
            $file->isDir() ? rmdir($file->getPathname()) : unlink($file->getPathname());
        }
        rmdir($this->directory);
    }

    /**
     * Starts a broker. The arguments are added to those of `courant serve`. They replace the
     * default, `--test-mode`, so include that flag if you need `advance` or `deliverTwice`.
     */
    public static function start(string ...$arguments): self
    {
        // The caller's arguments can conflict with test mode.
        $broker = new self(array_values($arguments) ?: ['--test-mode']);
        $broker->restart();
        return $broker;
    }

    /** Returns the argument for `Client::connect`. */
    public function url(): string
    {
        return "courant://$this->address";
    }

    /** Returns a client, which by default creates queues and topics on first use. */
    public function connect(Options $options = new Options(declare: true)): Client
    {
        return Client::connect($this->url(), $options);
    }

    /**
     * Lists the jobs that wait in a queue, in order of publishing, without consuming them. A
     * missing queue has none.
     *
     * @template T of object
     * @param string $queue `queue:NAME`
     * @param ?class-string<T> $class The class of the payloads, as in `Message::data`.
     * @param ?Client $client Its login, namespace and codecs apply. The default is a plain client.
     * @return ($class is null ? list<Job<mixed>> : list<Job<T>>)
     * @throws DecodeException
     */
    public function jobs(string $queue, ?string $class = null, ?Client $client = null): array
    {
        return (new Listing(($client ?? $this->quietClient())->session(), $queue))->jobs($class);
    }

    /**
     * Runs a handler once with a real job, on a private queue that is deleted afterward. It throws
     * the handler's own exception if that fails. The job runs at once, even if it has a delay.
     *
     * See `Client::publish`, `Client::drain` and `jobs` for the arguments.
     *
     * @param callable(Message): mixed $handler
     * @param array<string, bool|int|float|string|null> $headers
     * @param list<callable(Message, \Closure(Message): mixed): mixed> $middleware
     */
    public function call(
        callable $handler,
        mixed $data,
        array $headers = [],
        Properties $properties = new Properties(),
        array $middleware = [],
        float $lease = 300,
        ?Client $client = null,
    ): Outcome {
        $runs = new Runs($client ?? $this->quietClient(), $middleware, $lease);
        return $runs->one($handler, $data, $headers, $properties);
    }

    /**
     * Runs ready jobs in this process until these queues have none, and returns their number. At
     * the first failure, it nacks the job as a worker would, and throws the handler's exception.
     *
     * @param array<string, callable(Message): mixed> $handlers By `queue:NAME`.
     * @param list<callable(Message, \Closure(Message): mixed): mixed> $middleware
     * @throws \OverflowException If another job is ready after `$maxJobs`.
     */
    public function runAll(
        array $handlers,
        array $middleware = [],
        float $lease = 300,
        int $maxJobs = 10_000,
        ?Client $client = null,
    ): int {
        $runs = new Runs($client ?? $this->quietClient(), $middleware, $lease);
        return $runs->all($handlers, $maxJobs);
    }

    /**
     * Advances the broker's clock, and returns after the delays, retry delays, TTLs and schedules
     * that are due have run. It expires no lease.
     *
     * @throws BrokerException If the broker is not in test mode.
     */
    public function advance(float $seconds, ?Client $client = null): void
    {
        if (is_nan($seconds) || $seconds < 0) {
            $value = var_export($seconds, true);
            throw new ConfigException("cannot advance the clock by $value seconds: use 0 or more");
        }
        $fields = ['ms' => Clock::milliseconds($seconds)];
        ($client ?? $this->quietClient())->session()->admin('advance_clock', $fields);
    }

    /**
     * Sets whether the broker delivers each job again after its first ack, until a restart. An ack
     * in a transaction, such as `complete`, is final.
     *
     * @throws BrokerException If the broker is not in test mode.
     */
    public function deliverTwice(bool $enabled = true, ?Client $client = null): void
    {
        $fields = ['enabled' => $enabled];
        ($client ?? $this->quietClient())->session()->admin('deliver_twice', $fields);
    }

    /** Ends the broker at once, as a crash would. */
    public function kill(): void
    {
        if ($this->process !== null) {
            // The ID of a process that has been reaped can belong to another one.
            if (proc_get_status($this->process)['running']) {
                proc_terminate($this->process, 9);
            }
            proc_close($this->process);
            $this->process = null;
        }
    }

    /** Kills the broker if it is running, and starts it with the same data and URL. */
    public function restart(): void
    {
        $this->kill();
        $log = "$this->directory/output.log";
        file_put_contents($log, '');
        $command = [
            getenv('COURANT_BIN') ?: 'courant', 'serve', '--data', "$this->directory/data",
            '--native', '127.0.0.1:0', '--http', $this->address, '--amqp', 'off', '--mqtt', 'off',
            ...$this->arguments,
        ];
        // The broker must not pick up the developer's own configuration.
        $isForeign = static fn (string|int $name): bool => !str_starts_with("$name", 'COURANT_');
        $environment = array_filter(getenv(), $isForeign, ARRAY_FILTER_USE_KEY);
        $files = [1 => ['file', $log, 'a'], 2 => ['file', $log, 'a']];
        $this->process = proc_open($command, $files, $pipes, null, $environment) ?: null;
        unset($pipes);
        $this->address = $this->awaitAddress($log);
    }

    /** The helpers throw a handler's error, so their client does not log it. */
    private function quietClient(): Client
    {
        return $this->connect(new Options(declare: true, logger: static fn () => null));
    }

    private function awaitAddress(string $log): string
    {
        $deadline = time() + 30;
        do {
            usleep(10_000);
            $running = $this->process !== null && proc_get_status($this->process)['running'];
            $output = (string) file_get_contents($log);
            if (preg_match('/^http .*ready on ([\d.]+:\d+)\D/m', $output, $match) === 1) {
                return $match[1];
            }
        } while ($running && time() < $deadline);
        $this->kill();
        throw new \RuntimeException(
            "the broker did not start; install courant or set COURANT_BIN. It printed:\n$output",
        );
    }
}
