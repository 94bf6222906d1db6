<?php

declare(strict_types=1);

namespace Courant\Tools;

// Rewrites the generated files in src/Admin.

require __DIR__ . '/autoload.php';

foreach (SettingsGenerator::generate(__DIR__ . '/../../queue-settings.json') as $name => $source) {
    file_put_contents(__DIR__ . "/../src/Admin/$name", $source);
}
