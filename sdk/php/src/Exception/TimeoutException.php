<?php

declare(strict_types=1);

namespace Courant\Exception;

/** No confirm, reply, result or message arrived in time. */
final class TimeoutException extends \RuntimeException implements CourantException
{
    /** @param bool $unknown Whether the broker may have applied the request. */
    public function __construct(
        string $message,
        public readonly bool $unknown = false,
        ?\Throwable $previous = null,
    ) {
        $cause = $previous === null ? '' : "; the last error was: {$previous->getMessage()}";
        parent::__construct($message . $cause, 0, $previous);
    }
}
