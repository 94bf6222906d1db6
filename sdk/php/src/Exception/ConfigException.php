<?php

declare(strict_types=1);

namespace Courant\Exception;

/** A URL, option, file, destination or message is not valid. */
final class ConfigException extends \InvalidArgumentException implements CourantException
{
}
