<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Exception\ConnectionException;
use Courant\Internal\Http\Response;
use PHPUnit\Framework\TestCase;

final class ResponseTest extends TestCase
{
    public function testAResponseCanArriveOneByteAtATime(): void
    {
        $bodies = [
            "Content-Length: 7\r\n\r\n{\"a\":1}",
            "Transfer-Encoding: chunked\r\n\r\n2;x=y\r\n{\"\r\n5\r\na\":1}\r\n0\r\nT: 1\r\n\r\n",
        ];
        foreach ($bodies as $body) {
            $response = new Response();
            foreach (str_split("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n$body") as $byte) {
                self::assertFalse($response->complete);
                $response->feed($byte);
            }
            self::assertTrue($response->complete);
            self::assertSame(['a' => 1], $response->json());
        }
    }

    public function testTheErrorPageOfAProxyIsAConnectionError(): void
    {
        $response = new Response();
        $response->feed("HTTP/1.1 502 Bad Gateway\r\nContent-Length: 2\r\n\r\nno");
        $this->expectException(ConnectionException::class);
        $response->json();
    }

    public function testTheNativeProtocolIsRecognizedAsTheWrongPort(): void
    {
        $this->expectExceptionMessage('HTTP port');
        (new Response())->feed("ERR 101 unknown-verb\n");
    }
}
