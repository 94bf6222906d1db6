<?php

declare(strict_types=1);

namespace Courant;

use Courant\Codec\Json;
use Courant\Exception\CanceledException;
use Courant\Exception\ConfigException;
use Courant\Exception\DecodeException;
use Courant\Internal\EnvelopeFields;
use Courant\Internal\Received;
use Courant\Internal\Results;
use Courant\Internal\Session;

/** A received message. */
final class Message extends Envelope
{
    /** The message ID, which a live message does not have. */
    public readonly ?string $id;
    /** The queue, which is `TOPIC/NAME` for a subscriber. A live message does not have one. */
    public readonly ?string $queue;
    /** The number of the delivery, starting at 1. It is 0 for a live message. */
    public readonly int $attempt;
    /** Whether the message was, or may have been, delivered before. */
    public readonly bool $redelivered;
    /** The exchange or topic that the publisher used, or an empty string. */
    public readonly string $exchange;
    /** The routing key that the publisher used, or an empty string. */
    public readonly string $key;

    /** @internal */
    public function __construct(
        private readonly Session $session,
        public readonly Received $received,
    ) {
        $json = $received->json;
        $envelope = EnvelopeFields::toEnvelope($json);
        parent::__construct($envelope->payload, $envelope->properties);
        $this->id = isset($json['id']) ? explode('.', $json['id'])[0] : null;
        $this->queue = $received->queue;
        $this->attempt = $json['attempt'] ?? 0;
        $this->redelivered = isset($json['redelivered']);
        $this->exchange = $json['exchange'] ?? '';
        $this->key = $json['key'] ?? '';
    }

    /**
     * Returns the payload, decoded by its content type. Maps become arrays. Text, and a payload
     * without a codec, is returned as a string.
     *
     * With a class, the payload must be a map, whose entries become the named arguments of the
     * constructor, or else properties. Unknown entries are ignored. Dates, backed enums and classes
     * are built in the same way, but the elements of an array are not.
     *
     * @template T of object
     * @param ?class-string<T> $class
     * @return ($class is null ? mixed : T)
     * @throws DecodeException
     */
    public function data(?string $class = null): mixed
    {
        $codecs = $this->session->codecs;
        $contentType = $this->properties->contentType;
        try {
            $this->received->decoded ??= [$codecs->decode($this->payload, $contentType)];
            $value = $this->received->decoded[0];
            return $class === null ? $value : $codecs->instantiate($class, $value);
        } catch (DecodeException $error) {
            throw $this->received->decodeError = $error;
        }
    }

    /**
     * Returns the payload decoded as JSON, whatever its content type is. Objects become arrays.
     *
     * @throws DecodeException If the handler does not catch it, the message is dead-lettered.
     */
    public function json(): mixed
    {
        try {
            return $this->session->codecs->decode($this->payload, Json::CONTENT_TYPE);
        } catch (DecodeException $error) {
            throw $this->received->decodeError = $error;
        }
    }

    /** Publishes the response to a request. */
    public function reply(mixed $data, Properties $properties = new Properties()): Confirm
    {
        $address = $this->properties->replyTo
            ?? throw new ConfigException('cannot reply: the message has no replyTo property');
        [$to, $key] = array_map(rawurldecode(...), explode(' key:', $address, 2)) + [1 => ''];
        $properties = $properties->with(correlationId: $this->properties->correlationId);
        return $this->session->publish($this->session->prepare($to, $data, $properties, $key));
    }

    /**
     * Acks the message and stores a result of up to 1 MiB for `Client::result`, in one transaction.
     * It retries after a lost connection, and can also throw the exceptions of `Client::publish`.
     *
     * @param mixed $data It is encoded as by `Client::publish`.
     * @throws CanceledException If the job was canceled, or its lease was lost.
     */
    public function complete(mixed $data, ?string $contentType = null): void
    {
        (new Results($this->session))->store($this, $data, $contentType);
    }

    /** Returns why the worker has canceled the handler, or null if it has not. */
    public function cancelReason(): ?CancelReason
    {
        return $this->received->awaitCancel(0);
    }

    /**
     * Call this between the steps of a long handler.
     *
     * @throws CanceledException
     */
    public function throwIfCanceled(): void
    {
        $this->sleep(0);
    }

    /**
     * Sleeps, unless the worker cancels the handler first.
     *
     * @throws CanceledException
     */
    public function sleep(float $seconds): void
    {
        $reason = $this->received->awaitCancel($seconds);
        if ($reason !== null) {
            throw new CanceledException($reason);
        }
    }
}
