<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\CourantException;
use Courant\Exception\PublisherFullException;

/**
 * Counts the outcomes of a publisher's messages, and reports its failures.
 *
 * @internal
 */
final class Tally
{
    public int $queued = 0;
    /** The messages that have left the queue, but are still in flight. */
    public int $evicted = 0;
    public int $confirmed = 0;
    public int $dropped = 0;
    public int $failed = 0;

    /** @var list<array{CourantException, Outgoing}> */
    private array $unreported = [];
    private ?CourantException $first = null;

    public function __construct(private readonly ?\Closure $onError)
    {
    }

    public function evict(Outgoing $message): void
    {
        $message->evicted = true;
        $this->queued--;
        $this->evicted++;
    }

    public function drop(Outgoing $message): void
    {
        $this->evicted--;
        $this->dropped++;
        $message->end(new PublisherFullException('a newer message took its place'));
    }

    public function confirm(Outgoing $message): void
    {
        $message->evicted ? $this->evicted-- : $this->queued--;
        $this->confirmed++;
        $message->end(null);
    }

    public function fail(Outgoing $message, CourantException $error): void
    {
        $this->queued--;
        $this->failed++;
        $this->unreported[] = [$error, $message];
        $message->end($error);
    }

    /** Calls `onError` outside the lanes, so that it can throw or publish. */
    public function report(): void
    {
        while ($this->unreported !== []) {
            [$error, $message] = array_shift($this->unreported);
            if ($this->onError === null) {
                $this->first = Trouble::prevailing($this->first, $error);
            }
            $this->onError?->__invoke($error, $message->to->text, $message->envelope);
        }
    }

    public function throwFirstFailure(): void
    {
        [$first, $this->first] = [$this->first, null];
        if ($first !== null) {
            throw $first;
        }
    }
}
