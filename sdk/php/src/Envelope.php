<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\DecodeException;
use Courant\Internal\BinaryEnvelope;
use Courant\Internal\EnvelopeFields;

/** The properties and the payload of a message, without its delivery. */
class Envelope
{
    public function __construct(
        public readonly string $payload,
        public readonly Properties $properties = new Properties(),
    ) {
    }

    /** Serializes the whole message, for example to store it in a file. */
    final public function encode(Format $format = Format::Json): string
    {
        return match ($format) {
            Format::Json => EnvelopeFields::toJson($this),
            Format::MessagePack => EnvelopeFields::toMessagePack($this),
            Format::Binary => BinaryEnvelope::encode($this),
        };
    }

    /**
     * Reverses `encode`.
     *
     * @throws DecodeException
     */
    final public static function decode(string $data, Format $format = Format::Json): self
    {
        try {
            return match ($format) {
                Format::Json => EnvelopeFields::fromJson($data),
                Format::MessagePack => EnvelopeFields::fromMessagePack($data),
                Format::Binary => BinaryEnvelope::decode($data),
            };
        } catch (\TypeError | \JsonException $error) {
            $text = "cannot decode the message: {$error->getMessage()}";
            throw new DecodeException($text, 0, $error);
        }
    }
}
