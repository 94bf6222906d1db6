<?php

declare(strict_types=1);

namespace Courant\Exception;

/** A payload does not match its content type or class. A worker rejects such a message. */
final class DecodeException extends \UnexpectedValueException implements CourantException
{
}
