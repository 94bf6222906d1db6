<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\ConfigException;

/**
 * A validated queue, topic or exchange.
 *
 * @internal
 */
final class Destination
{
    public readonly string $type;
    public readonly string $name;

    public function __construct(public readonly string $text)
    {
        if (preg_match('/^(queue|topic|exchange):(.*)$/sD', $text, $parts) !== 1) {
            throw new ConfigException(
                "invalid destination \"$text\": use queue:NAME, topic:NAME or exchange:NAME",
            );
        }
        [, $this->type, $this->name] = $parts;
        if (strlen($this->name) > 255 || preg_match('/^\P{Cc}+$/uD', $this->name) !== 1) {
            throw new ConfigException(
                "invalid destination \"$text\": a name must be 1 to 255 bytes of UTF-8 "
                . 'without control characters',
            );
        }
    }
}
