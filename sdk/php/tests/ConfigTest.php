<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Config;
use Courant\Exception\ConfigException;
use Courant\Exception\Retry;
use Courant\Internal\Http\Endpoint;
use Courant\Options;
use Courant\Tools\SettingsGenerator;
use Courant\WhenFull;
use PHPUnit\Framework\TestCase;

final class ConfigTest extends TestCase
{
    public function testAUrlHasCredentialsAddressesAndANamespace(): void
    {
        $endpoint = new Endpoint('courants://a:p%40ss@one,[::1]:9/my%20shop', new Options());
        self::assertSame([['one', 7531], ['[::1]', 9]], $endpoint->addresses);
        self::assertSame([true, 'my shop'], [$endpoint->secure, $endpoint->namespace]);
        self::assertStringContainsString(base64_encode('a:p@ss'), $endpoint->authorization());
    }

    /** @return iterable<array{string}> */
    public static function invalidUrls(): iterable
    {
        foreach (['/x@host', '@', '@a,', '@a:0', '@a b', "@a\r\nX: y", '#x@host'] as $end) {
            yield ["courant://user:hunter2$end"];
        }
    }

    /** @dataProvider invalidUrls */
    public function testAnInvalidUrlDoesNotRevealThePassword(string $url): void
    {
        $this->expectException(ConfigException::class);
        $this->expectExceptionMessageMatches('/^invalid URL(?!.*hunter2)/');
        new Endpoint($url, new Options());
    }

    public function testAPolestarConsumerIsRead(): void
    {
        $file = tmpfile();
        fwrite($file, '{
            // A comment
            "name": "a//b,}", "hub_address": "${NOT_SET_ANYWHERE:-::1}", "hubPort": "80",
            "topics": ["x.*", "$${y}",], "dialTimeout": 1500, "QueueSize": 5, /* more */
            "queue_full_behaviour": "DropOldest",
        }');
        $config = Config::load(stream_get_meta_data($file)['uri']);
        self::assertSame(['courant://[::1]:80', 'a//b,}'], [$config->url, $config->name]);
        self::assertSame(['topic:x.*', 'topic:${y}'], $config->topics);
        self::assertSame(1.5, $config->options->dialTimeout);
        self::assertSame(['queueSize' => 5, 'whenFull' => WhenFull::DropOld], $config->publisher);
    }

    public function testRetryHintsMatchTheErrorCatalog(): void
    {
        $page = file_get_contents(__DIR__ . '/../../../docs/reference/errors.md');
        preg_match_all('/^\| (\d+) \| \S+ \| \w+ \| (\w+) \|/m', $page, $rows, PREG_SET_ORDER);
        self::assertNotEmpty($rows);
        foreach ($rows as [, $number, $hint]) {
            self::assertSame($hint, Retry::forNumber((int) $number)->value, "error $number");
        }
    }

    public function testTheGeneratedSettingsAreCurrent(): void
    {
        $files = SettingsGenerator::generate(__DIR__ . '/../../queue-settings.json');
        foreach ($files as $name => $source) {
            $path = __DIR__ . "/../src/Admin/$name";
            self::assertStringEqualsFile($path, $source, 'run php tools/generate.php');
        }
    }
}
