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
        self::assertSame([], array_diff($released, PublicApi::lines()));
    }
}
