<?php

declare(strict_types=1);

namespace Courant\Admin;

/** Determines how an exchange routes messages. */
enum ExchangeType: string
{
    case Direct = 'direct';
    case Fanout = 'fanout';
    case Topic = 'topic';
    case Headers = 'headers';
    case Hash = 'hash';
}
