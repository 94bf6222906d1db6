<?php

declare(strict_types=1);

namespace Courant\Exception;

/** When a failed request can succeed. */
enum Retry: string
{
    /** The request cannot succeed. */
    case Never = 'never';
    /** The request or the broker's setup must change first. */
    case Changed = 'changed';
    /** The same request can succeed later. */
    case Later = 'later';

    private const NEVER = [109, 113, 216, 300, 502];
    private const LATER = [
        111, 112, 115, 206, 207, 213, 302, 310, 311, 402, 403, 600, 603, 604, 607, 608, 609, 610,
        611, 612, 613, 614, 700, 701, 702, 703, 704, 705, 707, 709, 710,
    ];

    /** Returns the hint for an error number, because HTTP responses do not include it. */
    public static function forNumber(int $number): self
    {
        return match (true) {
            in_array($number, self::NEVER, true) => self::Never,
            in_array($number, self::LATER, true) => self::Later,
            default => self::Changed,
        };
    }
}
