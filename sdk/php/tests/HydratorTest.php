<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Codec\Codecs;
use Courant\Codec\Json;
use Courant\Codec\MessagePack;
use Courant\Exception\DecodeException;
use Courant\Format;
use PHPUnit\Framework\TestCase;

/** A payload arrives unchanged, or is an error. */
final class HydratorTest extends TestCase
{
    public function testPropertiesAreFilled(): void
    {
        $plain = new class {
            public int $id = 0;
            public ?Format $format = null;
            public Shipment|Order|null $event = null;
        };
        [$plain->id, $plain->format, $plain->event] = [7, Format::Json, new Order(1)];
        $mixed = new class (7) {
            public string $note = '';
            public readonly int $id;

            public function __construct(int $id)
            {
                $this->id = $id;
            }
        };
        $mixed->note = 'fragile';
        $codecs = new Codecs([]);
        foreach ([$plain, $mixed, (object) ['id' => 7]] as $sent) {
            $value = $codecs->decode(...$codecs->encode($sent, null));
            self::assertEquals($sent, $codecs->instantiate($sent::class, $value));
        }
    }

    /**
     * @testWith [{"id": "7"}]
     *           [{"id": 7.5}]
     *           [{"other": 7}]
     *           [[7]]
     * @param array<mixed> $value
     */
    public function testAMissingOrMistypedPropertyIsAnError(array $value): void
    {
        $target = new class {
            public readonly int $id;
        };
        $codecs = new Codecs([]);
        self::assertSame(7, $codecs->instantiate($target::class, ['id' => 7])->id);
        $this->expectException(DecodeException::class);
        $codecs->instantiate($target::class, $value);
    }

    public function testAnIntegerBeyondIntIsAFloatOrOnRequestItsDigits(): void
    {
        $max = '18446744073709551615';
        $json = "[1234567890123456789,$max]";
        $packed = "\xcf" . str_repeat("\xff", 8);
        self::assertSame([1234567890123456789, 2 ** 64], (new Json())->decode($json));
        self::assertSame(2 ** 64, (new MessagePack())->decode($packed));
        self::assertSame($max, (new Json())->withBigIntAsString()->decode($json)[1]);
        self::assertSame($max, (new MessagePack())->withBigIntAsString()->decode($packed));
    }

    public function testANestedObjectIsNotPublishedAsAnEmptyMap(): void
    {
        $this->expectExceptionMessage('no public properties');
        (new Codecs([]))->encode(['inner' => new Codecs([])], null);
    }

    public function testThePayloadDoesNotOverrideTheConstructor(): void
    {
        $computed = new class (2) {
            public int $double;
            public int $triple = 0;

            public function __construct(int $size)
            {
                [$this->double, $this->triple] = [2 * $size, 3 * $size];
            }
        };
        $bare = new class extends Entity {
            private bool $isVerified = false;
            public int $double;

            public function __construct()
            {
                $this->double = (int) $this->isVerified;
            }
        };
        $value = ['size' => 2, 'double' => 9, 'triple' => 9, 'isVerified' => true, 'id' => 9];
        foreach ([$computed, $bare] as $expected) {
            self::assertEquals($expected, (new Codecs([]))->instantiate($expected::class, $value));
        }
    }

    public function testAnInheritedPrivatePropertyIsFilled(): void
    {
        $target = new class extends Entity {
        };
        self::assertSame(7, (new Codecs([]))->instantiate($target::class, ['id' => 7])->id());
    }

    public function testAFloatThatIsWrittenAsDigitsRemainsAFloat(): void
    {
        $target = new class (0) {
            public function __construct(public int|float $size)
            {
            }
        };
        $codecs = new Codecs([Json::CONTENT_TYPE => (new Json())->withBigIntAsString()]);
        foreach ([1e19, 1e20] as $size) {
            $json = sprintf('{"size":%.0f}', $size);
            self::assertSame($size, $codecs->instantiate($target::class, $json)->size);
        }
    }

    /**
     * @testWith ["2020-01-02T03:04:05", "2020-01-02T03:04:05+00:00"]
     *           ["2020-01-02", "2020-01-02T00:00:00+00:00"]
     *           ["2020-01-02T03:04:05+02:00", "2020-01-02T03:04:05+02:00"]
     */
    public function testTheFormsOfPythonAndGoAreAccepted(string $sent, string $expected): void
    {
        $target = new class {
            public \DateTimeImmutable $at;
            public array $parts;
        };
        $zone = date_default_timezone_get();
        date_default_timezone_set('Asia/Tokyo');
        try {
            $value = ['at' => $sent, 'parts' => null];
            $found = (new Codecs([]))->instantiate($target::class, $value);
        } finally {
            date_default_timezone_set($zone);
        }
        self::assertSame([$expected, []], [$found->at->format('c'), $found->parts]);
    }
}
