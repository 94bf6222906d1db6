<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Tools\PublicApi;
use PHPUnit\Framework\TestCase;

/** After a release, replace released-api.txt with the result of `PublicApi::lines`. */
final class CompatibilityTest extends TestCase
{
    public function testTheReleasedApiIsUnchanged(): void
    {
        $released = file(__DIR__ . '/released-api.txt', FILE_IGNORE_NEW_LINES);
        // A parameter of a final class can accept more types without breaking a caller.
        $keys = '/\?string (\$(dedup|ordering) =)/';
        $widened = preg_replace($keys, 'string|int|null $1', $released);
        // It can also gain an optional last parameter.
        $added = [
            '/, \?(Closure \$tokenSource|Throwable \$previous) = NULL\)/',
            '/, array \$middleware = [^$]*\)/',
        ];
        $current = [...PublicApi::lines(), ...preg_replace($added, ')', PublicApi::lines())];
        self::assertSame([], array_diff($widened, $current));
    }
}
