<?php

declare(strict_types=1);

namespace Courant\Admin;

/** An exchange or a topic. */
final class ExchangeInfo
{
    public readonly string $name;
    public readonly ExchangeType $type;
    public readonly bool $internal;
    public readonly bool $autoDelete;
    public readonly ?string $alternate;
    public readonly int $bindings;

    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public function __construct(array $json)
    {
        [
            'name' => $this->name, 'internal' => $this->internal,
            'auto_delete' => $this->autoDelete, 'bindings' => $this->bindings,
        ] = $json;
        $this->type = ExchangeType::from($json['kind']);
        $this->alternate = $json['alternate'] ?? null;
    }
}
