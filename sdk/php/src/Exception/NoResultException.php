<?php

declare(strict_types=1);

namespace Courant\Exception;

use Courant\JobStatus;

/** A job has ended without a result, or is unknown. `status` tells what happened to it. */
final class NoResultException extends \RuntimeException implements CourantException
{
    public function __construct(string $message, public readonly JobStatus $status)
    {
        parent::__construct($message);
    }
}
