<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Bytes;
use Courant\Codec\Codecs;
use Courant\Codec\Json;
use Courant\Codec\MessagePack;
use Courant\Envelope;
use Courant\Exception\ConfigException;
use Courant\Exception\DecodeException;
use Courant\Format;
use PHPUnit\Framework\TestCase;

final class CodecTest extends TestCase
{
    public function testEnvelopesMatchTheSharedVectors(): void
    {
        $path = __DIR__ . '/../../../crates/wire/tests/envelopes.json';
        foreach (json_decode(file_get_contents($path), true) as $vector) {
            $forms = array_map(hex2bin(...), array_diff_key($vector, ['name' => 0, 'json' => 0]));
            $forms['json'] = $vector['json'];
            foreach ($forms as $source => $data) {
                $envelope = Envelope::decode($data, Format::from($source));
                foreach ($forms as $target => $expected) {
                    $case = "{$vector['name']}: $source to $target";
                    self::assertSame($expected, $envelope->encode(Format::from($target)), $case);
                }
            }
        }
    }

    /** @return iterable<array{Format, string}> */
    public static function invalidEnvelopes(): iterable
    {
        foreach (['', '5', '{"payload":5}', '{"ttl":"x"}', '{"payload_base64":"*"}'] as $json) {
            yield [Format::Json, $json];
        }
        yield [Format::MessagePack, "\xc0"];
        yield [Format::Binary, "\0\0\0\1"];
        yield [Format::Binary, str_repeat("\0", 9)];
    }

    /** @dataProvider invalidEnvelopes */
    public function testAnInvalidEnvelopeIsAnError(Format $format, string $data): void
    {
        $this->expectException(DecodeException::class);
        Envelope::decode($data, $format);
    }

    public function testJsonEncodesDatesAsRfc3339(): void
    {
        $time = new \DateTimeImmutable('2020-01-02T03:04:05.678Z');
        $value = [new \DateTime('2020-01-02T03:04:05+02:00'), new Shipment($time), new \stdClass()];
        self::assertSame(
            '["2020-01-02T03:04:05.000000+02:00",{"at":"2020-01-02T03:04:05.678000Z"},{}]',
            (new Json())->encode($value),
        );
    }

    public function testADateInJsonBecomesAConstructorArgument(): void
    {
        $codecs = new Codecs([]);
        $shipment = $codecs->instantiate(Shipment::class, ['at' => '2020-01-02T03:04:05.678Z']);
        self::assertEquals(new \DateTimeImmutable('@1577934245.678'), $shipment->at);
        $this->expectException(DecodeException::class);
        $codecs->instantiate(Shipment::class, ['at' => '2020-02-31T03:04:05Z']);
    }

    public function testNestedObjectsAndEnumsSurviveARoundTrip(): void
    {
        $codecs = new Codecs([]);
        $sent = new Invoice(new Shipment(new \DateTimeImmutable('@1.5')), Format::Binary);
        foreach ([Json::CONTENT_TYPE, MessagePack::CONTENT_TYPE] as $type) {
            $value = $codecs->decode(...$codecs->encode($sent, $type));
            self::assertEquals($sent, $codecs->instantiate(Invoice::class, $value));
        }
    }

    public function testADecodeErrorHasNoSourcePath(): void
    {
        $this->expectExceptionMessageMatches('/^(?!.*\.php).*string given/');
        (new Codecs([]))->instantiate(Order::class, ['id' => 'seven']);
    }

    public function testAnObjectWithOnlyPrivatePropertiesIsNotPublished(): void
    {
        $this->expectExceptionMessage('no public properties');
        (new Codecs([]))->encode(new Codecs([]), null);
    }

    public function testMessagePackUsesTheShortestForms(): void
    {
        $codec = new MessagePack(markBytes: true);
        $cases = [
            ['7f', 127], ['cc80', 128], ['cd0100', 256], ['ce00010000', 65536], ['e0', -32],
            ['d0df', -33], ['d080', -128], ['d1ff7f', -129], ['d2ffff7fff', -32769],
            ['d38000000000000000', PHP_INT_MIN], ['cf0000000100000000', 1 << 32],
            ['cb3fe0000000000000', 0.5], ['a2c3a9', 'é'], ['c40161', new Bytes('a')],
            ['92c0c3', [null, true]], ['81a161c2', ['a' => false]],
            ['d920' . str_repeat('61', 32), str_repeat('a', 32)],
            ['dc0010' . str_repeat('00', 16), array_fill(0, 16, 0)],
            ['d6ff00000001', new \DateTimeImmutable('@1')],
            ['d7ffd693a40000000001', new \DateTimeImmutable('@1.9')],
            ['c70cff00000000ffffffffffffffff', new \DateTimeImmutable('@-1')],
        ];
        foreach ($cases as [$hex, $value]) {
            self::assertSame($hex, bin2hex($codec->encode($value)));
            self::assertEquals($value, $codec->decode(hex2bin($hex)));
        }
    }

    /** @return iterable<array{string}> */
    public static function invalidMessagePack(): iterable
    {
        foreach (['', 'c1', '0101', 'ddffffffff', 'dbffffffff', '819000', 'd40100'] as $hex) {
            yield [hex2bin($hex)];
        }
        yield [str_repeat("\x91", 1000) . "\0"];
    }

    /** @dataProvider invalidMessagePack */
    public function testInvalidMessagePackIsAnError(string $data): void
    {
        $this->expectException(DecodeException::class);
        (new MessagePack())->decode($data);
    }

    public function testAValueThatHasNotBeenComputedIsNotEncoded(): void
    {
        $load = static function (): \Generator {
            yield 1;
        };
        foreach ([$load, ['items' => $load()]] as $value) {
            foreach (['application/json', 'application/msgpack'] as $contentType) {
                try {
                    $this->fail((new Codecs([]))->encode($value, $contentType)[0]);
                } catch (ConfigException $error) {
                    $this->assertStringContainsString('cannot encode', $error->getMessage());
                }
            }
        }
    }
}
