<?php

declare(strict_types=1);

namespace Courant;

/** Throw this in a handler to dead-letter the message without a retry. Its text is the reason. */
class Reject extends \RuntimeException
{
}
