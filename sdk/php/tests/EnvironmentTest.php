<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Internal\Http\Endpoint;
use Courant\Options;
use PHPUnit\Framework\TestCase;

/** The variables of the `courant` command. */
final class EnvironmentTest extends TestCase
{
    /** @var array<string, string|false> */
    private array $saved = [];

    protected function setUp(): void
    {
        foreach (['URL', 'ADDR', 'USER', 'PASSWORD', 'TOKEN', 'NAMESPACE', 'TLS', 'CA'] as $name) {
            $this->saved["COURANT_$name"] = getenv("COURANT_$name");
            putenv("COURANT_$name");
        }
    }

    protected function tearDown(): void
    {
        foreach ($this->saved as $name => $value) {
            putenv($value === false ? $name : "$name=$value");
        }
    }

    /**
     * @testWith ["TLS=", "127.0.0.1:7531/"]
     *           ["ADDR=a,[::1]:7530 USER=u PASSWORD=p TLS=Off", "a:7531,[::1]:7531/ u:p"]
     *           ["ADDR=a TOKEN=t USER=u NAMESPACE=x%20y TLS=1", "a:7531/x y Bearer t TLS"]
     *           ["ADDR=courants://u:1@a:7530/n NAMESPACE=m", "a:7531/m u:1 TLS"]
     *           ["ADDR=courant://u:p@a USER=v", "a:7531/ v:"]
     *           ["URL=courant://u:p@a:9/n ADDR=b:1 TOKEN=t USER=v NAMESPACE=m", "a:9/n u:p"]
     *           ["URL=courant://u@a PASSWORD=p NAMESPACE=m CA=/etc/hosts TLS=1", "a:7531/ u:p"]
     *           ["URL=courant://a TOKEN=t", "a:7531/"]
     *           ["URL=courant://a USER=u PASSWORD=p", "a:7531/"]
     *           ["ADDR=a PASSWORD=p", "a:7531/"]
     *           ["ADDR=a TOKEN=t USER=u", "a:7531/  TLS", {"certFile": "/etc/hosts"}]
     *           ["ADDR=courant://v:q@a USER=u PASSWORD=p", "a:7531/ Bearer t", {"token": "t"}]
     *           ["ADDR=a TOKEN=t PASSWORD=p", "a:7531/ u:p", {"user": "u"}]
     *           ["ADDR=a TOKEN=t CA=missing TLS=1", "b:7531/", {}, "courant://b"]
     * @param array<string, string> $options
     */
    public function testTheVariablesApply(
        string $variables,
        string $expected,
        array $options = [],
        ?string $url = null,
    ): void {
        array_map(static fn (string $each) => putenv("COURANT_$each"), explode(' ', $variables));
        $endpoint = new Endpoint($url, new Options(...$options));
        $hosts = array_map(static fn (array $each) => implode(':', $each), $endpoint->addresses);
        $login = trim(substr($endpoint->authorization(), strlen('Authorization:')));
        $login = str_starts_with($login, 'Basic ') ? base64_decode(substr($login, 6)) : $login;
        $tls = $endpoint->secure ? 'TLS' : '';
        $found = implode(',', $hosts) . "/$endpoint->namespace $login $tls";
        self::assertSame($expected, trim($found));
    }

    public function testTheCaCompletesAUrlWithTls(): void
    {
        putenv('COURANT_URL=HTTPS://a');
        putenv('COURANT_CA=' . __FILE__);
        self::assertSame(__FILE__, (new Endpoint(null, new Options()))->options->caFile);
    }

    public function testAnotherNativePortDoesNotRevealTheHttpPort(): void
    {
        putenv('COURANT_ADDR=a:9000');
        $this->expectExceptionMessage('Set COURANT_URL');
        new Endpoint(null, new Options());
    }
}
