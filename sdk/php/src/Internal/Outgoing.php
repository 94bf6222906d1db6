<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Codec\Json;
use Courant\Envelope;
use Courant\Exception\ConfigException;
use Courant\Internal\Http\Endpoint;
use Courant\Internal\Http\Request;

/**
 * A validated and encoded message. The broker rejects a whole batch if one message is malformed.
 *
 * @internal
 */
final class Outgoing
{
    public readonly string $json;
    /** @var ?\Closure(?\Throwable): void */
    public ?\Closure $endSpan = null;
    public int $failures = 0;
    /** Whether the publisher has tried to create the destination. */
    public bool $declared = false;
    /** Whether a newer message has taken its place, so that it is not resent. */
    public bool $evicted = false;

    public function __construct(
        public readonly Destination $to,
        public readonly Envelope $envelope,
        string $key,
    ) {
        self::validate($to, $envelope, $key);
        $properties = EnvelopeFields::ofProperties($envelope->properties);
        unset($properties['user_id']);
        foreach (array_intersect_key($properties, ['ttl' => 0, 'delay' => 0]) as $name => $value) {
            $properties[$name] = max($value, 0) . 'ms';
        }
        $this->json = (new Json())->encode([
            'to' => $to->text,
            'properties' => $properties + ['headers' => (object) $envelope->properties->headers],
            'payload_base64' => base64_encode($envelope->payload),
        ] + ($key === '' ? [] : ['key' => $key]));
    }

    /** @param list<self> $messages */
    public static function request(array $messages, Endpoint $to): Request
    {
        $body = '{"messages":[' . implode(',', array_column($messages, 'json')) . ']}';
        $query = ['confirm' => $to->options->confirm->value] + Trouble::query($to);
        return new Request('POST', '/v1/publish', $query, $body);
    }

    public function end(?\Throwable $error): void
    {
        [$end, $this->endSpan] = [$this->endSpan, null];
        $end?->__invoke($error);
    }

    public static function validate(Destination $to, Envelope $envelope, string $key): void
    {
        $properties = $envelope->properties;
        $isComplex = static fn (mixed $value): bool => $value !== null && !is_scalar($value);
        $isEarly = static fn (?\DateTimeInterface $time): bool => ($time?->getTimestamp() ?? 0) < 0;
        $problem = match (true) {
            strlen($envelope->payload) > 16 << 20 => 'the payload is larger than 16 MiB',
            strlen($key) > 255 => 'the routing key is longer than 255 bytes',
            $key !== '' && $to->type === 'queue' => 'a queue takes no routing key',
            isset($properties->delay, $properties->deliverAt) => 'it has both delay and deliverAt',
            !(($properties->ttl ?? 1) > 0) => 'ttl must be greater than 0',
            ($properties->priority & ~255) !== 0 => 'priority must be from 0 to 255',
            $isEarly($properties->timestamp), $isEarly($properties->deliverAt)
                => 'a time must not be before 1970',
            array_filter($properties->headers, $isComplex) !== []
                => 'a header must be a string, a number, a Boolean or null',
            default => null,
        };
        if ($problem !== null) {
            throw new ConfigException("invalid message for $to->text: $problem");
        }
    }
}
