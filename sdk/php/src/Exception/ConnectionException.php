<?php

declare(strict_types=1);

namespace Courant\Exception;

/** The client could not connect to a broker, or lost its connection. */
final class ConnectionException extends \RuntimeException implements CourantException
{
    /** @param bool $unknown Whether the broker may have applied the request. */
    public function __construct(
        string $message,
        public readonly bool $unknown = false,
        ?\Throwable $previous = null,
    ) {
        parent::__construct($message, previous: $previous);
    }
}
