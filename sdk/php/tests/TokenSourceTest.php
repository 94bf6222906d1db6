<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Client;
use Courant\Exception\BrokerException;
use Courant\Exception\ConfigException;
use Courant\Exception\ConnectionException;
use Courant\Options;
use Courant\Testing\Broker;
use PHPUnit\Framework\TestCase;

/** The shared scenarios cover tokens that expire. */
final class TokenSourceTest extends TestCase
{
    private Broker $broker;
    private string $token;
    private int $calls = 0;

    protected function setUp(): void
    {
        $command = escapeshellarg(getenv('COURANT_BIN') ?: 'courant') . ' user token 2>/dev/null';
        preg_match_all('/\S+$/m', shell_exec($command), $words);
        [$this->token, $hash] = $words[0];
        $path = sys_get_temp_dir() . '/courant-' . bin2hex(random_bytes(8)) . '.toml';
        $user = "[[users]]\nname = 'app'\ntoken_hashes = ['$hash']\nroles = ['admin']\n";
        file_put_contents($path, $user);
        $this->broker = Broker::start('--config', $path);
        unlink($path);
    }

    protected function tearDown(): void
    {
        unset($this->broker);
    }

    public function testARejectedRequestIsRepeatedWithANewToken(): void
    {
        $app = $this->connect('stale', $this->token);
        $app->admin->declareQueue('q');
        $app->publish('queue:q', 'job');
        self::assertSame(2, $this->calls);
        // The broker responds to this request before it has received all of it.
        $this->connect('stale', $this->token)->publish('queue:q', str_repeat('x', 12_000_000));
        self::assertSame([2, 2], [$this->calls, $app->admin->queue('q')->ready]);
    }

    public function testARequestIsRepeatedOnlyOnce(): void
    {
        $app = $this->connect('stale', 'wrong', $this->token);
        try {
            $app->admin->declareQueue('q');
            self::fail('the broker accepted a wrong token');
        } catch (BrokerException $error) {
            self::assertSame([301, 2], [$error->number, $this->calls]);
        }
        $app->admin->declareQueue('q');
    }

    public function testAFailedSourceFailsConnect(): void
    {
        $cause = new \RuntimeException('no provider');
        try {
            $this->broker->connect(new Options(tokenSource: fn (): string => throw $cause));
            self::fail('the client connected without a token');
        } catch (ConnectionException $error) {
            self::assertSame($cause, $error->getPrevious());
        }
        $this->expectExceptionMessage('line breaks');
        $this->broker->connect(new Options(tokenSource: fn (): string => "$this->token\n"));
    }

    public function testASourceIsTheOnlyLogin(): void
    {
        $this->expectException(ConfigException::class);
        $this->broker->connect(new Options(token: 'other', tokenSource: fn (): string => 'token'));
    }

    /** Returns a client whose token source returns these tokens in turn. */
    private function connect(string ...$tokens): Client
    {
        $this->calls = 0;
        $source = fn (): string => $tokens[$this->calls++];
        return $this->broker->connect(new Options(lazy: true, tokenSource: $source));
    }
}
