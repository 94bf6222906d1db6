<?php

declare(strict_types=1);

namespace Courant\Admin;

/** The counts and settings of a queue. */
final class QueueInfo
{
    public readonly string $name;
    public readonly int $ready;
    public readonly int $delayed;
    public readonly int $unacked;
    public readonly int $retained;
    public readonly int $bytes;
    public readonly int $consumers;
    /** The queue's own settings, without those of a policy. */
    public readonly QueueSettings $settings;
    /** @var array<string, int> The messages that left without an ack, by cause. */
    public readonly array $removed;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        [
            'name' => $this->name, 'ready' => $this->ready, 'delayed' => $this->delayed,
            'open' => $this->unacked, 'retained' => $this->retained, 'bytes' => $this->bytes,
            'subscriptions' => $this->consumers, 'left' => $this->removed,
        ] = $json;
        $this->settings = QueueSettings::fromJson($json['policies']);
    }
}
