<?php

declare(strict_types=1);

namespace Courant\Exception;

/** The queue of a publisher in the mode `WhenFull::Fail` is full. */
final class PublisherFullException extends \OverflowException implements CourantException
{
}
