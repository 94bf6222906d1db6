<?php

declare(strict_types=1);

namespace Courant;

use Courant\Internal\Clock;

/** The state and history of a job. A newer broker can add states and events. */
final class JobStatus
{
    /**
     * `ready`, `delayed`, `blocked`, `delivered`, `leaving` or `dead` while the job is in a queue,
     * and otherwise `acked`, `canceled`, `discarded` or `unknown`.
     */
    public readonly string $state;
    /** @var list<JobCopy> */
    public readonly array $copies;
    /** @var list<JobEvent> Oldest first. */
    public readonly array $events;
    /** @var list<JobFailure> The failed attempts that the broker remembers, oldest first. */
    public readonly array $failures;
    /** The broker remembers outcomes back to this time. */
    public readonly \DateTimeImmutable $since;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        $this->state = $json['state'];
        $this->copies = array_map(fn (array $item) => new JobCopy($item), $json['copies'] ?? []);
        $this->events = array_map(fn (array $item) => new JobEvent($item), $json['events'] ?? []);
        $failures = $json['failures'] ?? [];
        $this->failures = array_map(fn (array $item) => new JobFailure($item), $failures);
        $this->since = Clock::fromUnixMs($json['since']);
    }
}
