<?php

declare(strict_types=1);

namespace Courant;

/** Why a worker canceled a handler. */
enum CancelReason: string
{
    case LeaseLost = 'the lease was lost, so the broker redelivers the message';
    case Timeout = 'the handler ran for longer than its timeout';
    case Shutdown = 'the worker is shutting down';
}
