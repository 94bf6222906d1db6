<?php

declare(strict_types=1);

namespace Courant\Exception;

use Courant\CancelReason;

/** The worker has canceled the handler. */
final class CanceledException extends \RuntimeException implements CourantException
{
    public function __construct(public readonly CancelReason $reason)
    {
        parent::__construct($reason->value);
    }
}
