<?php

declare(strict_types=1);

namespace Courant\Admin;

/** Selects the messages of a binding. The default suits a topic or a fanout exchange. */
final class Rule
{
    /**
     * @param ?string $key A routing key, or a pattern for a topic exchange.
     * @param ?int $weight The binding's share of a hash exchange.
     * @param ?array<string, bool|int|float|string|null> $headers What a headers exchange compares.
     * @param 'all'|'any'|null $match How many of the headers must match.
     */
    public function __construct(
        public readonly ?string $key = null,
        public readonly ?int $weight = null,
        public readonly ?array $headers = null,
        public readonly ?string $match = null,
    ) {
    }

    /** @internal */
    public function toJson(): object
    {
        $fields = ['headers' => $this->headers === null ? null : (object) $this->headers];
        $isSet = static fn (mixed $value): bool => $value !== null;
        return (object) array_filter($fields + get_object_vars($this), $isSet);
    }
}
