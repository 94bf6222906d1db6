<?php

declare(strict_types=1);

namespace Courant\Tools;

use Courant\Bytes;
use Courant\Testing\Broker;

// Publishes durable messages of 256 bytes, and then handles them with one child.

require __DIR__ . '/autoload.php';

$count = 20_000;
$broker = Broker::start();
$app = $broker->connect();
$app->admin->declareQueue('bench');
$payload = new Bytes(str_repeat('x', 256));

$start = hrtime(true);
$publisher = $app->publisher();
for ($index = 0; $index < $count; $index++) {
    $publisher->publish('queue:bench', $payload);
}
$publisher->flush(INF);

$published = hrtime(true);
$app->work('queue:bench', static function () use (&$count): void {
    if (--$count === 0) {
        posix_kill(posix_getppid(), SIGTERM);
    }
}, buffer: 100);
$handled = hrtime(true);

$app->admin->delete('queue:bench', ifEmpty: true);
printf("published: %d messages/s\n", $count * 1e9 / ($published - $start));
printf("handled: %d messages/s\n", $count * 1e9 / ($handled - $published));
printf("published and handled: %d messages/s\n", $count * 1e9 / ($handled - $start));
