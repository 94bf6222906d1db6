<?php

declare(strict_types=1);

namespace Courant\Testing;

use Courant\Client;
use Courant\Options;

/**
 * A real broker for tests, with a temporary data directory and free ports on loopback. It runs the
 * program that the environment variable COURANT_BIN names, or else `courant` from PATH.
 *
 * Destroying the object stops the broker and deletes its data.
 */
final class Broker
{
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
    }

    public function __destruct()
    {
        if ($this->owner !== getmypid()) {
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

    /** Starts a broker. The arguments are added to those of `courant serve`. */
    public static function start(string ...$arguments): self
    {
        $broker = new self(array_values($arguments));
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

    /** Ends the broker at once, as a crash would. */
    public function kill(): void
    {
        if ($this->process !== null) {
            proc_terminate($this->process, 9);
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
        throw new \RuntimeException(
            "the broker did not start; install courant or set COURANT_BIN. It printed:\n$output",
        );
    }
}
