<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Client;
use Courant\Config;
use Courant\Exception\ConfigException;
use Courant\Internal\Http\Endpoint;
use Courant\Options;
use Courant\WhenFull;
use PHPUnit\Framework\TestCase;

final class ConfigFileTest extends TestCase
{
    private string $path;

    protected function setUp(): void
    {
        $this->path = tempnam(sys_get_temp_dir(), 'courant');
    }

    protected function tearDown(): void
    {
        unlink($this->path);
    }

    public function testTheKeyTlsTurnsOnTls(): void
    {
        foreach (['"url": "courant://a"', '"url": " HTTP://a"', '"address": "a"'] as $broker) {
            self::assertTrue($this->endpoint("{\"tls\": true, $broker}")->secure, $broker);
        }
    }

    public function testPathsAreRelativeToTheFile(): void
    {
        $keys = ['url' => 'courant://a', 'caFile' => basename($this->path), 'certFile' => __FILE__];
        $options = $this->load(json_encode($keys))->options;
        self::assertSame([$this->path, __FILE__], [$options->caFile, $options->certFile]);
    }

    public function testItHasTheKeysOfTheOtherSdks(): void
    {
        $config = $this->load('{
            "url": "courant://a", "dialTimeout": "2s", "readTimeout": 0, "timeout": "1.5m",
            "rate": 0.5, "connections": 2, "queue_full_behavior": "fail",
            "concurrency": 3, "buffer": 4, "lease": "5s", "grace": 0
        }');
        $options = $config->options;
        self::assertSame(
            [2.0, 30.0, 90.0],
            [$options->dialTimeout, $options->readTimeout, $options->timeout],
        );
        $publisher = ['whenFull' => WhenFull::Fail, 'rate' => 0.5, 'connections' => 2];
        self::assertSame($publisher, $config->publisher);
        $worker = ['concurrency' => 3, 'buffer' => 4, 'lease' => 5.0, 'grace' => 0.0];
        self::assertSame($worker, $config->worker);
    }

    public function testAPasswordAppliesToTheUserInTheUrl(): void
    {
        $endpoint = $this->endpoint('{"url": "courant://app@a", "password": "p"}');
        self::assertStringContainsString(base64_encode('app:p'), $endpoint->authorization());
    }

    public function testAPolestarFileDeclaresAndCanHaveUnquotedVariables(): void
    {
        $config = $this->load('{"address": "a", "port": ${UNSET:-9}, "name": ${UNSET:-a//b}}');
        self::assertSame(['courant://a:9', 'a//b'], [$config->url, $config->name]);
        self::assertTrue($config->options->declare);
        self::assertFalse($this->load('{"address": "a", "declare": false}')->options->declare);
        self::assertFalse($this->load('{"url": "courant://a"}')->options->declare);
    }

    public function testAnAddressSelectsThePort(): void
    {
        $ports = [
            '{"address": "a"}' => 24353,
            '{"address": "a:9"}' => 9,
            '{"hubAddress": "a:9", "port": 1}' => 9,
            '{"address": "a", "port": 1, "topics": ["t"]}' => 1,
        ];
        foreach ($ports as $json => $port) {
            self::assertSame([['a', $port]], $this->endpoint($json)->addresses, $json);
        }
    }

    /** @return iterable<array{string, string}> */
    public static function invalidFiles(): iterable
    {
        yield ['tls', '{"url": "courant://a", "tls": "yes"}'];
        yield ['lease', '{"url": "courant://a", "lease": "soon"}'];
        yield ['port', '{"address": "a", "port": 70000}'];
        yield ['queue_size', '{"url": "courant://a", "queueSize": 1, "queue_size": 2}'];
    }

    /** @dataProvider invalidFiles */
    public function testAnErrorNamesTheFileAndTheKey(string $key, string $json): void
    {
        $this->expectException(ConfigException::class);
        $this->expectExceptionMessage("$this->path: $key");
        $this->load($json);
    }

    public function testAnInvalidTimeoutIsNamed(): void
    {
        $this->expectExceptionMessage('readTimeout');
        new Options(readTimeout: 0);
    }

    public function testAnUnknownKeyIsLogged(): void
    {
        $log = tmpfile();
        $previous = ini_set('error_log', stream_get_meta_data($log)['uri']);
        try {
            $this->load('{"hubAddress": "a", "hubPort": 1, "address": "b", "use_TLS": true}');
        } finally {
            ini_set('error_log', (string) $previous);
        }
        self::assertMatchesRegularExpression('/^.*"use_TLS"\n$/D', stream_get_contents($log));
    }

    /** @SuppressWarnings(PHPMD.DevelopmentCodeFragment) */
    public function testADumpHasNoSecrets(): void
    {
        $values = [
            $this->load('{"url": "courant://app:hunter2@a", "token": "hunter2"}'),
            Client::connect('courant://a', new Options(user: 'a', password: 'hunter2', lazy: true)),
        ];
        foreach ($values as $value) {
            self::assertStringNotContainsString('hunter2', print_r($value, true));
        }
    }

    private function load(string $json): Config
    {
        file_put_contents($this->path, $json);
        return Config::load($this->path);
    }

    private function endpoint(string $json): Endpoint
    {
        $config = $this->load($json);
        return new Endpoint($config->url, $config->options);
    }
}
