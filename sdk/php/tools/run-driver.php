<?php

declare(strict_types=1);

namespace Courant\Tools;

// Runs the shared scenarios of the SDKs. See sdk/runner/README.md for the protocol.

require __DIR__ . '/autoload.php';

set_error_handler(static function (int $level, string $text, string $file, int $line): never {
    throw new \ErrorException($text, 0, $level, $file, $line);
});

(new Driver())->run();
