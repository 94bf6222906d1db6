<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Clock;

/**
 * The fields of a request that acks, nacks, rejects or snoozes messages.
 *
 * @internal
 */
final class Verdict
{
    /** @param array<string, string|bool> $fields */
    public function __construct(public readonly string $action, public readonly array $fields = [])
    {
    }

    /** Returns a message to its queue without counting a failed attempt. */
    public static function giveBack(float $delay = 0): self
    {
        return new self('snooze', ['delay' => Clock::duration($delay)]);
    }

    public static function nack(string $reason, int $attempt): self
    {
        $delay = Clock::duration(Clock::backoff($attempt, 1, 300));
        return new self('nack', ['fallback_delay' => $delay, 'reason' => self::excerpt($reason)]);
    }

    public static function reject(string $reason): self
    {
        return new self('reject', $reason === '' ? [] : ['reason' => self::excerpt($reason)]);
    }

    /** Rejects a message and keeps it, even if its queue has no dead-letter destination. */
    public static function deadLetter(string $reason): self
    {
        return new self('reject', ['keep' => true] + self::reject($reason)->fields);
    }

    /**
     * Adds the details of a failure to a nack or reject, if the broker supports them.
     *
     * @param list<string> $features
     */
    public function withDetails(array $features, float $seconds, ?\Throwable $error = null): self
    {
        if ($this->action === 'snooze' || !in_array('details', $features, true)) {
            return $this;
        }
        $reason = ($this->fields['reason'] ?? '') . Details::encode($seconds, $error);
        return new self($this->action, ['reason' => $reason] + $this->fields);
    }

    /** Returns the substitute for an older broker without `keep`, if this verdict needs one. */
    public function fallback(int $attempt): ?self
    {
        $text = $this->fields['reason'] ?? 'cannot decode the payload';
        [$reason] = explode(Details::SEPARATOR, $text);
        return isset($this->fields['keep']) ? self::nack($reason, $attempt) : null;
    }

    /** Whether the message leaves its queue. */
    public function isFinal(): bool
    {
        return $this->action === 'ack' || $this->action === 'reject';
    }

    private static function excerpt(string $reason): string
    {
        return strtr(Details::cut($reason, 512, ''), Details::SEPARATOR, ' ');
    }
}
