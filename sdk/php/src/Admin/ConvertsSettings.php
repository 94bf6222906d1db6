<?php

declare(strict_types=1);

namespace Courant\Admin;

use Courant\Internal\Clock;

/**
 * Converts `QueueSettings` to and from the broker's JSON, in which durations are milliseconds.
 *
 * @internal
 */
trait ConvertsSettings
{
    /**
     * @internal
     * @param array<string, mixed> $json
     */
    public static function fromJson(array $json): self
    {
        $arguments = [];
        $json = array_filter($json, is_scalar(...));
        foreach (array_intersect_key(self::TABLE, $json) as $key => $row) {
            [$property, $type] = $row + [1 => null];
            $arguments[$property] = match ($type) {
                null => $json[$key],
                'duration' => $json[$key] / 1000,
                default => $type::tryFrom($json[$key]),
            };
        }
        return new self(...$arguments);
    }

    /**
     * @internal
     * @return array<string, mixed>
     */
    public function toJson(): array
    {
        $json = [];
        foreach (self::TABLE as $key => [$property]) {
            $value = $this->$property;
            if ($value !== null) {
                $json[$key] = is_float($value) ? Clock::milliseconds($value) : $value;
            }
        }
        return $json;
    }
}
