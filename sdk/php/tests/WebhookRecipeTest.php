<?php

declare(strict_types=1);

namespace Courant\Tests;

use PHPUnit\Framework\TestCase;

/** Serves the guide's example as it is printed. */
final class WebhookRecipeTest extends TestCase
{
    public function testTheRecipeAcceptsGzip(): void
    {
        $guide = file_get_contents(__DIR__ . '/../GUIDE.md');
        preg_match('/## Webhooks.*?```php\n(.*?)```/s', $guide, $recipe);
        [$key, $script] = [str_repeat('k', 24), tmpfile()];
        $secret = 'whsec_' . base64_encode($key);
        $setup = "require 'tools/autoload.php'; \$secret = '$secret';";
        fwrite($script, "<?php $setup $recipe[1] echo \$body;");
        $command = [PHP_BINARY, '-S', '127.0.0.1:0', stream_get_meta_data($script)['uri']];
        $server = proc_open($command, [2 => ['pipe', 'w']], $pipes, dirname(__DIR__));
        try {
            self::assertSame(1, preg_match('~http://[\d.:]+~', fgets($pipes[2]), $url));
            foreach (['identity' => '[7]', 'gzip' => gzencode('[7]')] as $encoding => $body) {
                $now = time();
                $signature = base64_encode(hash_hmac('sha256', "id.$now.$body", $key, true));
                $request = ['method' => 'POST', 'content' => $body, 'header' => [
                    'Content-Type: application/json', "Content-Encoding: $encoding",
                    'webhook-id: id', "webhook-timestamp: $now", "webhook-signature: v1,$signature",
                ]];
                $context = stream_context_create(['http' => $request]);
                self::assertSame('[7]', file_get_contents($url[0], context: $context));
            }
        } finally {
            proc_terminate($server);
            proc_close($server);
        }
    }
}
