<?php

// Publishes numbers until the file `stop` exists, or runs them as jobs. Both roles keep a record.

declare(strict_types=1);

use Courant\Client;
use Courant\Message;

spl_autoload_register(function (string $class): void {
    $name = str_replace('\\', '/', substr($class, strlen('Courant\\')));
    require __DIR__ . "/../../../../sdk/php/src/$name.php";
});

$app = Client::connect();
if ($argv[1] === 'work') {
    $app->work('queue:jobs', function (Message $message): void {
        file_put_contents('ran', $message->json()['number'] . "\n", FILE_APPEND | LOCK_EX);
        usleep(100_000);
    }, concurrency: 4);
    exit;
}
for ($number = 1; $number < 1_000_000 && !file_exists('stop'); $number++) {
    $app->publish('queue:jobs', ['number' => $number]);
    file_put_contents('published', "$number\n", FILE_APPEND);
    usleep(20_000);
}
