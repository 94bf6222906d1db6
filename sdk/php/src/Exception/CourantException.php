<?php

declare(strict_types=1);

namespace Courant\Exception;

/** Implemented by every error that this library throws. */
interface CourantException extends \Throwable
{
}
