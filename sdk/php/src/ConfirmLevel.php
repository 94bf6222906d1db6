<?php

declare(strict_types=1);

namespace Courant;

/** How far a message has gone when the broker confirms it. */
enum ConfirmLevel: string
{
    /** The message is synced to disk. */
    case Committed = 'committed';
    /** The message is in the write-ahead log, but not yet synced. */
    case Written = 'written';
    /** The message is in the broker's memory. */
    case Memory = 'memory';
}
