<?php

declare(strict_types=1);

namespace Courant;

use Courant\Codec\Codecs;
use Courant\Codec\Json;
use Courant\Exception\ConfigException;
use Courant\Internal\Clock;
use Courant\Internal\Destination;
use Courant\Internal\Outgoing;
use Courant\Internal\Session;
use Courant\Internal\Table;

/**
 * Publishes through the application's own database transaction, without a connection to the broker.
 * The command `courant sql schema URL --outbox` prints the definition of the table.
 */
final class Outbox
{
    private const UNSUPPORTED = [
        'contentEncoding', 'correlationId', 'replyTo', 'appId', 'timestamp',
    ];
    /** The last millisecond of the year 9999, after which MySQL and SQLite have no dates. */
    private const TIME_MAX = 253_402_300_799_999;

    private readonly Table $table;
    private readonly Codecs $codecs;
    private readonly ?Tracer $tracer;

    /**
     * @param string $table `NAME` or `SCHEMA.NAME`.
     * @param Options $options Provides the codecs and the tracer.
     * @throws ConfigException
     */
    public function __construct(
        \PDO $pdo,
        string $table = 'courant_outbox',
        Options $options = new Options(),
    ) {
        $this->table = new Table($pdo, $table);
        $this->codecs = new Codecs($options->codecs);
        $this->tracer = $options->tracer;
    }

    /**
     * Inserts a message, which the broker publishes exactly once if the transaction commits.
     *
     * The arguments are those of `Client::publish`. A delay starts now, by this machine's clock.
     * The table cannot store the properties `contentEncoding`, `correlationId`, `replyTo`, `appId`
     * and `timestamp`.
     *
     * @param array<string, bool|int|float|string|null> $headers
     * @throws ConfigException|\PDOException
     */
    public function publish(
        string $to,
        mixed $data,
        string|int|null $dedup = null,
        string|int|null $ordering = null,
        ?float $delay = null,
        array $headers = [],
        Properties $properties = new Properties(),
        string $key = '',
    ): void {
        $properties = Session::merge($properties, $dedup, $ordering, $delay, $headers);
        $destination = new Destination($to);
        [$payload, $contentType] = $this->codecs->encode($data, $properties->contentType);
        $headers = $properties->headers;
        [$endSpan, $error] = [$this->tracer?->startPublish($to, $headers), null];
        $headers += isset($headers['traceparent']) ? [] : Session::$trace;
        $properties = $properties->with(contentType: $contentType, headers: $headers);
        try {
            $row = $this->row($destination, new Envelope($payload, $properties), $key);
            $this->table->insert('INSERT', $row);
        } catch (\Throwable $error) {
            throw $error;
        } finally {
            $endSpan?->__invoke($error);
        }
    }

    /** @return array<string, string|int|null> */
    private function row(Destination $to, Envelope $envelope, string $key): array
    {
        Outgoing::validate($to, $envelope, $key);
        $properties = $envelope->properties;
        $isSet = static fn (string $name): bool => $properties->$name !== null;
        $keys = "$key $properties->ordering $properties->dedup";
        $unsupported = array_filter(self::UNSUPPORTED, $isSet) ?: match (true) {
            $key !== '' && $to->type !== 'exchange' => ['a routing key for a topic'],
            preg_match('/^[^\0]*$/uD', $keys) !== 1 => ['a key that is not UTF-8 or contains NUL'],
            default => [],
        };
        if ($unsupported !== []) {
            throw new ConfigException(
                "invalid message for $to->text: the outbox cannot store "
                . implode(', ', $unsupported) . '. Remove it, or use Client::publish',
            );
        }
        $headers = $properties->headers;
        return [
            'destination' => $to->text,
            'routing_key' => $key,
            'payload_bytes' => $envelope->payload,
            'content_type' => $properties->contentType,
            'headers' => $headers === [] ? null : (new Json())->encode((object) $headers),
            'ordering_key' => $properties->ordering,
            'priority' => $properties->priority,
            'deliver_at' => $this->deliverAt($properties),
            'ttl_ms' => $properties->ttl === null ? null : Clock::milliseconds($properties->ttl),
            'dedup_key' => $properties->dedup,
        ];
    }

    private function deliverAt(Properties $properties): ?string
    {
        if ($properties->deliverAt === null && $properties->delay === null) {
            return null;
        }
        $time = Clock::toUnixMs($properties->deliverAt ?? new \DateTimeImmutable())
            + Clock::milliseconds(max($properties->delay ?? 0, 0));
        if ($time > self::TIME_MAX) {
            throw new ConfigException('in an outbox, delivery must be before the year 10000');
        }
        $zone = $this->table->driver === 'pgsql' ? '+00' : '';
        return Clock::fromUnixMs($time)->format('Y-m-d H:i:s.v') . $zone;
    }
}
