<?php

declare(strict_types=1);

namespace Courant;

/** A serialization of a whole message. All Courant SDKs can read all of them. */
enum Format: string
{
    case Json = 'json';
    case MessagePack = 'msgpack';
    case Binary = 'binary';
}
