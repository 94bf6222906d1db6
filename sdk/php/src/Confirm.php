<?php

declare(strict_types=1);

namespace Courant;

/** The broker's receipt for a message. */
final class Confirm
{
    /**
     * @param int $queues The number of queues that received the message.
     * @param bool $duplicate Whether an earlier message had the same `dedup` key. If so, nothing
     *     was published, and `$id` is that of the earlier message.
     */
    public function __construct(
        public readonly string $id,
        public readonly ConfirmLevel $level,
        public readonly int $queues,
        public readonly bool $duplicate,
    ) {
    }

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public static function fromJson(array $json): self
    {
        $level = ConfirmLevel::from($json['confirm']);
        return new self($json['id'], $level, $json['queues'], $json['duplicate'] ?? false);
    }
}
