<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Tools\PublicApi;
use PHPUnit\Framework\TestCase;

/** The public names and signatures that 0.4.0 added still exist. */
final class Compatibility04Test extends TestCase
{
    /** A method of a final class can gain such a parameter without breaking a caller. */
    private const LAST_OPTIONAL_PARAMETER = '/(, |(?<=\())[^ (]+ \$\w+ = [^$]*(?=\)[^$)]*$)/';

    public function testTheReleasedApiIsUnchanged(): void
    {
        $missing = file(__DIR__ . '/released-api-0.4.txt', FILE_IGNORE_NEW_LINES);
        $current = PublicApi::lines();
        while ($current !== []) {
            $missing = array_diff($missing, $current);
            $current = preg_filter(self::LAST_OPTIONAL_PARAMETER, '', $current);
        }
        self::assertSame([], $missing);
    }
}
