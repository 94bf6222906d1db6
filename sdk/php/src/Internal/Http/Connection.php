<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Exception\ConnectionException;
use Courant\Internal\Clock;
use Courant\Internal\Poll;

/**
 * A keep-alive connection with one request at a time. Only name lookups block.
 *
 * Call `isReady` until it returns true, then `send`, and then `receive` until it returns the
 * response. In between, wait with `watch`.
 *
 * @internal
 */
final class Connection
{
    private const PIECE = 256 << 10;

    /** The response so far, while a request is open. */
    public ?Response $response = null;
    public readonly TokenRenewal $renewal;

    private ?Socket $socket = null;
    private ?Watchdog $watchdog = null;
    /** The index of the current address, or of the one to try first. */
    private int $index = 0;
    /** @var list<string> The IP addresses of the current host that are left to try. */
    private array $candidates = [];
    private int $untried = 0;
    /** @var list<string> */
    private array $failures = [];
    private bool $reused = false;
    private string $output = '';
    private int $written = 0;
    private float $wait = 0;
    private float $active = 0;

    public function __construct(private readonly Endpoint $endpoint)
    {
        $this->renewal = new TokenRenewal($endpoint);
    }

    /**
     * Connects if necessary, trying each address once.
     *
     * @throws ConnectionException
     */
    public function isReady(): bool
    {
        $this->endpoint->ensureToken();
        if (($this->endpoint->frozenAt[$this->index] ?? 0) > $this->active) {
            // Another connection has found the node frozen since this one last heard from it.
            $this->moveOn();
            $this->active = Clock::now();
        } elseif ($this->socket?->isInherited() || $this->reused && $this->isStale()) {
            $this->close();
        }
        if ($this->socket === null) {
            $this->untried = count($this->endpoint->addresses);
            [$this->candidates, $this->failures] = [[], []];
        }
        while (true) {
            try {
                $this->socket ??= $this->dialNext();
                return $this->socket->establish();
            } catch (\UnexpectedValueException $error) {
                $this->failures[] = "cannot connect to {$this->address()}: {$error->getMessage()}";
                $this->socket = null;
            }
            if ($this->candidates === []) {
                $this->moveOn();
            }
            if ($this->candidates === [] && $this->untried === 0) {
                throw new ConnectionException(implode('; ', $this->failures));
            }
        }
    }

    public function send(Request $request): void
    {
        $this->output = $request->head($this->endpoint, $this->address()) . $request->body;
        [$this->written, $this->wait, $this->active] = [0, $request->wait, Clock::now()];
        [$this->response, $this->reused] = [new Response(), false];
        $this->renewal->noteRequest();
        $this->watchdog?->reset();
    }

    /** @throws ConnectionException */
    public function receive(): ?Response
    {
        $response = $this->response ?? throw new \LogicException('no request is open');
        try {
            $this->read($response);
            if (!$response->complete) {
                $this->write();
                return null;
            }
        } catch (\UnexpectedValueException $error) {
            $text = "the connection to {$this->address()} failed: {$error->getMessage()}";
            // The broker ignores a request that it has not received completely.
            $unknown = $this->output === '';
            $this->moveOn();
            throw new ConnectionException($text, $unknown);
        }
        [$this->response, $this->reused] = [null, true];
        if ($response->status >= 500) {
            $this->moveOn();
        } elseif ($response->closes || $this->output !== '') {
            $this->close();
        }
        $this->renewal->check($response);
        return $response;
    }

    /** Whether a request is open and has been sent completely. */
    public function hasSent(): bool
    {
        return $this->response !== null && $this->output === '';
    }

    public function watch(Poll $poll): void
    {
        if (!$this->reused) {
            $this->socket?->watch($poll, $this->output !== '');
        }
        if ($this->response !== null) {
            $poll->until($this->deadline());
            $this->watchdog?->watch($poll);
        }
    }

    public function await(float $deadline): void
    {
        $poll = new Poll();
        $this->watch($poll);
        $poll->wait($deadline);
    }

    public function endWriting(): void
    {
        $this->socket?->endWriting();
    }

    public function close(): void
    {
        [$this->socket, $this->response, $this->output, $this->reused] = [null, null, '', false];
        $this->watchdog = null;
    }

    /** Closes the connection, so that the next one starts with the next address. */
    private function moveOn(): void
    {
        $this->close();
        $this->index = ($this->index + 1) % count($this->endpoint->addresses);
    }

    private function address(): string
    {
        return implode(':', $this->endpoint->addresses[$this->index]);
    }

    private function dialNext(): Socket
    {
        [$host, $port] = $this->endpoint->addresses[$this->index];
        if ($this->candidates === []) {
            // An asynchronous connect tries only the first IP address of a name.
            $this->candidates = ($host[0] === '[' ? false : gethostbynamel($host)) ?: [$host];
            $this->untried--;
        }
        $target = array_shift($this->candidates) . ":$port";
        $this->watchdog = new Watchdog($this->endpoint, $host, $target);
        return new Socket($this->endpoint, $host, $target);
    }

    private function isStale(): bool
    {
        try {
            return $this->socket?->read() !== '';
        } catch (\UnexpectedValueException) {
            return true;
        }
    }

    private function read(Response $response): void
    {
        while (!$response->complete && ($bytes = $this->socket->read()) !== '') {
            $response->feed($bytes);
            $this->active = Clock::now();
            $this->watchdog?->reset();
            // The reader of an endless stream takes each event before more is read.
            if ($this->wait > 0 && str_contains($bytes, "\n\n")) {
                return;
            }
        }
    }

    private function write(): void
    {
        while ($this->output !== '') {
            $count = $this->socket->write(substr($this->output, $this->written, self::PIECE));
            if ($count === 0) {
                break;
            }
            $this->active = Clock::now();
            $this->written += $count;
            if ($this->written === strlen($this->output)) {
                $this->output = '';
            }
        }
        if (Clock::now() >= $this->deadline()) {
            $kind = $this->output === '' ? 'read' : 'write';
            throw new \UnexpectedValueException("it stalled for longer than the $kind timeout");
        }
        if ($this->watchdog?->isFrozen()) {
            $this->endpoint->frozenAt[$this->index] = Clock::now();
            throw new \UnexpectedValueException('the node does not respond to a new connection');
        }
    }

    private function deadline(): float
    {
        $options = $this->endpoint->options;
        return $this->active
            + ($this->output === '' ? $options->readTimeout + $this->wait : $options->writeTimeout);
    }
}
