<?php

declare(strict_types=1);

namespace Courant;

/** What a publisher does with a new message when its queue is full. */
enum WhenFull: string
{
    /** Wait for capacity. */
    case Block = 'block';
    /** Drop the new message. */
    case DropNew = 'drop_new';
    /** Drop the oldest unconfirmed message. */
    case DropOld = 'drop_old';
    /** Throw a `PublisherFullException`. */
    case Fail = 'fail';
}
