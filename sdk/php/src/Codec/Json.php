<?php

declare(strict_types=1);

namespace Courant\Codec;

use Courant\Exception\ConfigException;

/** The codec for JSON. It decodes objects as arrays. */
final class Json implements Codec
{
    public const CONTENT_TYPE = 'application/json';

    private const FLAGS = JSON_THROW_ON_ERROR | JSON_UNESCAPED_SLASHES | JSON_UNESCAPED_UNICODE
        | JSON_UNESCAPED_LINE_TERMINATORS | JSON_PRESERVE_ZERO_FRACTION;

    public function encode(mixed $value): string
    {
        try {
            return json_encode($value, self::FLAGS);
        } catch (\JsonException $error) {
            throw new ConfigException("cannot encode as JSON: {$error->getMessage()}", 0, $error);
        }
    }

    public function decode(string $payload): mixed
    {
        return json_decode($payload, true, flags: JSON_THROW_ON_ERROR);
    }
}
