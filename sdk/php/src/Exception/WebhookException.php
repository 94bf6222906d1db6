<?php

declare(strict_types=1);

namespace Courant\Exception;

/** A request is not a valid webhook. Respond to it with the status 401. */
final class WebhookException extends \UnexpectedValueException implements CourantException
{
    /** @param 'header'|'signature'|'timestamp' $reason */
    public function __construct(public readonly string $reason, string $detail)
    {
        parent::__construct("cannot verify the webhook: $detail");
    }
}
