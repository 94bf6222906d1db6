<?php

declare(strict_types=1);

namespace Courant\Tools;

use Courant\Bytes;
use Courant\Codec\MessagePack;
use Courant\Message;
use Courant\Properties;

/** Converts between the scenario runner's JSON and the arguments of the SDK. */
final class Fields
{
    /** @param array<string, mixed> $fields */
    public static function seconds(array $fields, string $key): ?float
    {
        return isset($fields[$key]) ? $fields[$key] / 1000 : null;
    }

    /**
     * @param array<string, mixed> $fields
     * @return array<string, mixed>
     */
    public static function present(array $fields): array
    {
        return array_filter($fields, static fn (mixed $value): bool => $value !== null);
    }

    /**
     * @param array<string, mixed> $fields
     * @return array{to: string, data: mixed, properties: Properties}
     */
    public static function toSend(array $fields): array
    {
        $timestamp = self::seconds($fields, 'timestamp');
        $packed = isset($fields['msgpack']) ? MessagePack::CONTENT_TYPE : null;
        $data = $fields['text'] ?? $fields['json'] ?? $fields['msgpack']
            ?? new Bytes(hex2bin($fields['hex'] ?? '') . self::pattern($fields['size'] ?? 0));
        return ['to' => $fields['to'], 'data' => $data, 'properties' => new Properties(
            contentType: $fields['content_type'] ?? $packed,
            contentEncoding: $fields['content_encoding'] ?? null,
            correlationId: $fields['correlation_id'] ?? null,
            replyTo: $fields['reply_to'] ?? null,
            appId: $fields['app_id'] ?? null,
            timestamp: $timestamp ? new \DateTimeImmutable(sprintf('@%.3f', $timestamp)) : null,
            priority: $fields['priority'] ?? null,
            ordering: $fields['ordering'] ?? null,
            dedup: $fields['dedup'] ?? null,
            ttl: self::seconds($fields, 'ttl_ms'),
            delay: self::seconds($fields, 'delay_ms'),
            headers: $fields['headers'] ?? [],
        )];
    }

    /** @return array<string, mixed> */
    public static function received(Message $message): array
    {
        [$properties, $size] = [$message->properties, strlen($message->payload)];
        return [
            'id' => $message->id,
            'attempt' => $message->attempt,
            'size' => $size,
            'content_type' => $properties->contentType,
            'content_encoding' => $properties->contentEncoding,
            'correlation_id' => $properties->correlationId,
            'reply_to' => $properties->replyTo,
            'app_id' => $properties->appId,
            'timestamp' => (int) $properties->timestamp?->format('Uv'),
            'priority' => $properties->priority,
            'ordering' => $properties->ordering,
            'headers' => (object) $properties->headers,
        ] + match (true) {
            preg_match('~^text/|/json|/msgpack~', $properties->contentType ?? '') === 1
                => ['data' => $message->data()],
            $size > 1024 => ['intact' => $message->data() === self::pattern($size)],
            default => ['hex' => bin2hex($message->data())],
        };
    }

    private static function pattern(int $size): string
    {
        return substr(str_repeat(pack('C*', ...range(0, 250)), intdiv($size, 251) + 1), 0, $size);
    }
}
