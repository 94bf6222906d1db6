<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\CancelReason;

/**
 * A message that a worker holds, from its claim until the broker has its verdict.
 *
 * @internal
 */
final class Claim
{
    public readonly string $id;
    public readonly int $attempt;
    public ?Verdict $verdict = null;
    public ?CancelReason $canceled = null;
    /** Whether the lease has ended, so that another consumer may hold the message. */
    public bool $lost = false;

    /**
     * @param array<string, mixed> $json The message, which is cleared once a child has it.
     * @param float $giveUp When the message has waited or run for too long.
     */
    public function __construct(public array $json, public float $expires, public float $giveUp)
    {
        ['id' => $this->id, 'attempt' => $this->attempt] = $json;
    }
}
