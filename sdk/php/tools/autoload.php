<?php

declare(strict_types=1);

namespace Courant\Tools;

// Loads the classes of a checkout without Composer.

spl_autoload_register(static function (string $class): void {
    $path = preg_replace(
        ['~^Courant/Tests/~', '~^Courant/Tools/~', '~^Courant/~'],
        ['tests/', 'tools/', 'src/'],
        strtr($class, '\\', '/'),
    );
    if (str_starts_with($class, 'Courant\\') && is_file(__DIR__ . "/../$path.php")) {
        require __DIR__ . "/../$path.php";
    }
});
