<?php

declare(strict_types=1);

namespace Courant;

/** The metadata of a message. Durations are in seconds, with a resolution of one millisecond. */
final class Properties
{
    public readonly ?string $ordering;
    public readonly ?string $dedup;

    /**
     * @param ?string $contentType Also selects the codec.
     * @param ?int $priority From 0 to 255. Higher priorities are delivered first, up to the
     *     queue's `maxPriority` (31 by default).
     * @param string|int|null $ordering Messages with the same key are handled one at a time, in
     *     order.
     * @param string|int|null $dedup The broker discards the message if it has recently seen this
     *     key.
     * @param ?float $ttl Expires the message if it is still in a queue after this time.
     * @param array<string, bool|int|float|string|Bytes|\DateTimeInterface|null> $headers Bytes and
     *     times can be serialized with `Envelope::encode`, but cannot be published over HTTP.
     * @param ?string $userId Set only by the broker.
     */
    public function __construct(
        public readonly ?string $contentType = null,
        public readonly ?string $contentEncoding = null,
        public readonly ?string $correlationId = null,
        public readonly ?string $replyTo = null,
        public readonly ?string $appId = null,
        public readonly ?\DateTimeInterface $timestamp = null,
        public readonly ?int $priority = null,
        string|int|null $ordering = null,
        string|int|null $dedup = null,
        public readonly ?float $ttl = null,
        public readonly ?float $delay = null,
        public readonly ?\DateTimeInterface $deliverAt = null,
        public readonly array $headers = [],
        public readonly ?string $userId = null,
    ) {
        $this->ordering = $ordering === null ? null : (string) $ordering;
        $this->dedup = $dedup === null ? null : (string) $dedup;
    }

    /** Returns a copy with the named properties replaced, as in `with(priority: 3)`. */
    public function with(mixed ...$changes): self
    {
        return new self(...$changes + get_object_vars($this));
    }
}
