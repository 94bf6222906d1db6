<?php

declare(strict_types=1);

namespace Courant;

/** Why a worker canceled a handler. */
enum CancelReason: string
{
    /** This is also the reason after `Client::cancel`, in which case nothing is redelivered. */
    case LeaseLost = 'the lease was lost, so the broker redelivers the message';
    case Timeout = 'the handler ran for longer than its timeout';
    case Shutdown = 'the worker is shutting down';
}
