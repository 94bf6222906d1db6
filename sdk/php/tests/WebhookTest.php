<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Exception\ConfigException;
use Courant\Exception\WebhookException;
use Courant\Webhook;
use PHPUnit\Framework\TestCase;

final class WebhookTest extends TestCase
{
    public function testEveryVectorHasItsExpectedOutcome(): void
    {
        foreach (self::vectors() as $vector) {
            $outcome = self::verify($vector, $vector['headers']);
            self::assertSame($vector['expect'], $outcome, $vector['name']);
        }
    }

    public function testHeadersCanComeFromTheServerArrayOrFromPsr7(): void
    {
        [$vector, $server, $lists] = [self::vectors()[0], [], []];
        foreach ($vector['headers'] as $name => $value) {
            $server['HTTP_' . strtoupper(strtr($name, '-', '_'))] = $value;
            $lists[$name] = [$value];
        }
        self::assertSame('ok', self::verify($vector, $server));
        self::assertSame('ok', self::verify($vector, $lists));
        $this->expectExceptionMessage('the tolerance is 300 s');
        Webhook::verify($vector['secrets'][0], $lists, base64_decode($vector['body_base64']));
    }

    /** @return list<array<string, mixed>> */
    private static function vectors(): array
    {
        return json_decode(file_get_contents(__DIR__ . '/../../webhook-vectors.json'), true);
    }

    /**
     * @param array<string, mixed> $vector
     * @param array<string, mixed> $headers
     */
    private static function verify(array $vector, array $headers): string
    {
        $body = base64_decode($vector['body_base64']);
        $time = [$vector['tolerance'] ?? 300, new \DateTimeImmutable("@{$vector['now']}")];
        try {
            $id = Webhook::verify($vector['secrets'], $headers, $body, ...$time)->id;
            return $id === 'msg_1' ? 'ok' : $id;
        } catch (WebhookException $error) {
            return $error->reason;
        } catch (ConfigException) {
            return 'secret';
        }
    }
}
