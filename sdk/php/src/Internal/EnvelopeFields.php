<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Bytes;
use Courant\Codec\Json;
use Courant\Codec\MessagePack;
use Courant\Envelope;
use Courant\Exception\DecodeException;
use Courant\Properties;

/**
 * Converts an envelope to and from the fields that JSON, MessagePack and the HTTP API share.
 *
 * @internal
 */
final class EnvelopeFields
{
    /** The property and the type of each field, in the order of serialization. */
    private const FIELDS = [
        'content_type' => ['contentType', 'text'],
        'content_encoding' => ['contentEncoding', 'text'],
        'correlation_id' => ['correlationId', 'bytes'],
        'reply_to' => ['replyTo', 'text'],
        'timestamp' => ['timestamp', 'time'],
        'app_id' => ['appId', 'text'],
        'user_id' => ['userId', 'text'],
        'ttl' => ['ttl', 'duration'],
        'priority' => ['priority', 'number'],
        'ordering_key' => ['ordering', 'bytes'],
        'delay' => ['delay', 'duration'],
        'deliver_at' => ['deliverAt', 'time'],
        'dedup_key' => ['dedup', 'bytes'],
    ];

    /** @return array<string, string|int> The properties that are set, without the headers. */
    public static function ofProperties(Properties $properties): array
    {
        $fields = [];
        foreach (self::FIELDS as $field => [$property, $type]) {
            $value = $properties->$property;
            if ($value !== null) {
                $fields[$field] = match ($type) {
                    'time' => Clock::toUnixMs($value),
                    'duration' => Clock::milliseconds($value),
                    default => $value,
                };
            }
        }
        return $fields;
    }

    /** @param array<string, mixed> $fields */
    public static function toEnvelope(array $fields): Envelope
    {
        $arguments = ['headers' => array_map(self::toHeader(...), $fields['headers'] ?? [])];
        foreach (self::FIELDS as $field => [$property, $type]) {
            $value = self::read($fields, $field);
            $arguments[$property] = match ($value === null ? null : $type) {
                'time' => Clock::fromUnixMs($value),
                'duration' => (static fn (int $duration): float => $duration / 1000)($value),
                default => $value,
            };
        }
        return new Envelope(self::read($fields, 'payload') ?? '', new Properties(...$arguments));
    }

    public static function toJson(Envelope $envelope): string
    {
        $wrap = static fn (Bytes $bytes): array => ['base64' => base64_encode($bytes->value)];
        $fields = [];
        foreach (self::all($envelope, $wrap) as $field => $value) {
            $value = $value instanceof Bytes ? $value->value : $value;
            $isBinary = is_string($value) && preg_match('//u', $value) !== 1;
            $fields[$field . ($isBinary ? '_base64' : '')] =
                $isBinary ? base64_encode($value) : $value;
        }
        return (new Json())->encode($fields);
    }

    public static function fromJson(string $data): Envelope
    {
        return self::toEnvelope(json_decode($data, true, flags: JSON_THROW_ON_ERROR));
    }

    public static function toMessagePack(Envelope $envelope): string
    {
        return (new MessagePack())->encode(self::all($envelope, fn (Bytes $bytes) => $bytes));
    }

    public static function fromMessagePack(string $data): Envelope
    {
        return self::toEnvelope((new MessagePack(markBytes: true))->decode($data));
    }

    /**
     * @param \Closure(Bytes): mixed $wrap Converts a header of bytes.
     * @return array<string, mixed>
     */
    private static function all(Envelope $envelope, \Closure $wrap): array
    {
        $fields = [];
        foreach (self::ofProperties($envelope->properties) as $field => $value) {
            $fields[$field] = self::FIELDS[$field][1] === 'bytes' ? new Bytes($value) : $value;
        }
        $headers = array_map(static fn (mixed $value): mixed => match (true) {
            $value instanceof Bytes => $wrap($value),
            $value instanceof \DateTimeInterface => ['timestamp' => Clock::toUnixMs($value)],
            default => $value,
        }, $envelope->properties->headers);
        $fields += $headers === [] ? [] : ['headers' => (object) $headers];
        return $fields + ['payload' => new Bytes($envelope->payload)];
    }

    /** @param array<string, mixed> $fields */
    private static function read(array $fields, string $field): mixed
    {
        if (isset($fields["{$field}_base64"])) {
            return self::fromBase64($fields["{$field}_base64"]);
        }
        $value = $fields[$field] ?? null;
        return $value instanceof Bytes ? $value->value : $value;
    }

    private static function toHeader(mixed $value): mixed
    {
        return match (true) {
            !is_array($value) => $value,
            isset($value['timestamp']) => Clock::fromUnixMs($value['timestamp']),
            isset($value['base64']) => new Bytes(self::fromBase64($value['base64'])),
            $value === ['float' => 'inf'] => INF,
            $value === ['float' => '-inf'] => (-INF),
            $value === ['float' => 'NaN'] => NAN,
            default => throw new DecodeException('cannot decode a header of the message'),
        };
    }

    private static function fromBase64(string $text): string
    {
        $bytes = base64_decode($text, true);
        return $bytes !== false
            ? $bytes
            : throw new DecodeException('cannot decode the message: a field is not valid base64');
    }
}
