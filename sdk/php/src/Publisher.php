<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;
use Courant\Exception\CourantException;
use Courant\Exception\PublisherFullException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Clock;
use Courant\Internal\Lane;
use Courant\Internal\Pacer;
use Courant\Internal\Poll;
use Courant\Internal\Publishers;
use Courant\Internal\Session;
use Courant\Internal\Tally;
use Courant\Internal\Trouble;

/**
 * Sends messages in batches, from a queue of limited size.
 *
 * PHP has no background threads, so messages move only during calls of `publish`, `poll` and
 * `flush`. Call `flush` before your code goes idle. `work` and `drain` flush after each handler.
 * The destructor also flushes, but outside a handler it can only log a failure. After a fork, the
 * queued messages remain the parent's.
 */
final class Publisher
{
    /** @var non-empty-list<Lane> */
    private array $lanes;
    private Tally $tally;
    private int|false $pid = false;
    private int $turn = 0;

    /** @internal */
    public function __construct(
        private readonly Session $session,
        private readonly ?\Closure $onError,
        private readonly int $queueSize,
        private readonly WhenFull $whenFull,
        private readonly ?float $rate,
        private readonly int $maxRetries,
        private readonly int $connections,
    ) {
        if (min($queueSize, $connections) < 1 || $maxRetries < 0 || !(($rate ?? 1) > 0)) {
            throw new ConfigException(
                'invalid publisher: queueSize, connections and rate must be greater than 0, '
                . 'and maxRetries must not be negative',
            );
        }
        $this->adopt();
    }

    public function __destruct()
    {
        try {
            $this->flush();
        } catch (CourantException $error) {
            $this->session->warn("a publisher ended with a failure: {$error->getMessage()}");
            Publishers::fail($this, $error);
        }
    }

    /**
     * Queues a message, and waits only if the queue is full in the mode `WhenFull::Block`. See
     * `Client::publish` for the arguments.
     *
     * @param array<string, bool|int|float|string|null> $headers
     * @throws ConfigException|PublisherFullException
     */
    public function publish(
        string $to,
        mixed $data,
        string|int|null $dedup = null,
        string|int|null $ordering = null,
        ?float $delay = null,
        array $headers = [],
        Properties $properties = new Properties(),
        string $key = '',
    ): void {
        $this->adopt();
        $properties = Session::merge($properties, $dedup, $ordering, $delay, $headers);
        $message = $this->session->prepare($to, $data, $properties, $key);
        $hash = $properties->ordering === null ? $this->turn++ : crc32($properties->ordering);
        $lane = $this->lanes[$hash % $this->connections];
        if ($this->isFull() && !$this->makeCapacity($lane)) {
            $full = new PublisherFullException(
                "the publisher's queue of $this->queueSize is full: slow down or raise queueSize",
            );
            $message->end($full);
            if ($this->whenFull === WhenFull::Fail) {
                $obstructed = array_filter($this->lanes, Trouble::obstructs(...));
                throw $obstructed === [] ? $full : Trouble::blame($full);
            }
            $this->tally->dropped++;
            return;
        }
        $lane->add($message);
        Publishers::add($this, $this->whenFull);
        $this->poll();
    }

    /** Sends and receives what it can without waiting. */
    public function poll(): void
    {
        $this->adopt();
        foreach ($this->lanes as $lane) {
            $lane->advance();
        }
        $this->tally->report();
    }

    /**
     * Waits until every message has been confirmed, has failed or has been dropped.
     *
     * @param ?float $timeout The default is the timeout of the client. `INF` sets no limit.
     * @throws TimeoutException If messages remain after `$timeout` seconds. They stay queued.
     * @throws CourantException The first failure since the previous flush, without `onError`.
     */
    public function flush(?float $timeout = null): void
    {
        $deadline = Clock::now() + ($timeout ?? $this->session->options->timeout);
        [$confirmed, $confirmedAt] = [$this->stats()['confirmed'], -INF];
        for ($this->poll(); $this->pending() > 0; $this->poll()) {
            if ($this->tally->confirmed > $confirmed) {
                [$confirmed, $confirmedAt] = [$this->tally->confirmed, Clock::now()];
            }
            if (Clock::now() >= $deadline) {
                $text = "cannot flush in time (unconfirmed messages: {$this->pending()})";
                $error = new TimeoutException($text, true, $this->lanes[0]->problem);
                // A publisher that is only slow would time out on every run of the job.
                $isSlow = Clock::now() - $confirmedAt < Trouble::STALLED_AFTER;
                throw $isSlow ? $error : Trouble::blame($error);
            }
            $this->wait($deadline);
        }
        $this->tally->throwFirstFailure();
    }

    /** @return array{pending: int, confirmed: int, dropped: int, failed: int} */
    public function stats(): array
    {
        $this->adopt();
        return [
            'pending' => $this->pending(),
            'confirmed' => $this->tally->confirmed,
            'dropped' => $this->tally->dropped,
            'failed' => $this->tally->failed,
        ];
    }

    /** Gives each process its own queue and connections. */
    private function adopt(): void
    {
        if ($this->pid !== getmypid()) {
            [$this->pid, $this->tally] = [getmypid(), new Tally($this->reporter())];
            $pacer = new Pacer($this->rate);
            $this->lanes = array_map(
                fn (): Lane => new Lane($this->session, $this->tally, $pacer, $this->maxRetries),
                range(1, $this->connections),
            );
        }
    }

    /** Wraps `onError`, which does not release a job whose message the broker could not take. */
    private function reporter(): ?\Closure
    {
        [$self, $onError] = [\WeakReference::create($this), $this->onError];
        $report = static function (\Throwable $error, mixed ...$rest) use ($self, $onError): void {
            if (Trouble::explains($error)) {
                Publishers::fail($self->get(), $error);
            }
            $onError($error, ...$rest);
        };
        return $onError === null ? null : $report;
    }

    private function pending(): int
    {
        return $this->tally->queued + $this->tally->evicted;
    }

    private function isFull(): bool
    {
        return $this->tally->queued >= $this->queueSize;
    }

    private function makeCapacity(Lane $preferred): bool
    {
        for ($this->poll(); $this->isFull() && $this->whenFull === WhenFull::Block; $this->poll()) {
            $this->wait(INF);
        }
        if ($this->whenFull === WhenFull::DropOld) {
            foreach ([$preferred, ...$this->lanes] as $lane) {
                if ($this->isFull()) {
                    $lane->evict();
                }
            }
        }
        return !$this->isFull();
    }

    private function wait(float $deadline): void
    {
        $poll = new Poll();
        foreach ($this->lanes as $lane) {
            $lane->watch($poll);
            if ($lane->problem !== null) {
                Trouble::$job?->noteStall();
            }
        }
        $poll->wait($deadline);
        Trouble::$job?->endStall();
    }
}
