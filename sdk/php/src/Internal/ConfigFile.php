<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\ConfigException;

/**
 * Reads the values of a JSON configuration file, which can have comments and trailing commas.
 *
 * @internal
 */
final class ConfigFile
{
    private const SKIP_STRINGS = '"(?:[^"\\\\]++|\\\\.)*+"(*SKIP)(*FAIL)';

    /** @var array<string, mixed> */
    private readonly array $values;
    /** @var array<string, string> The spelling of each key that nothing has asked for. */
    private array $unread = [];

    public function __construct(private readonly string $path)
    {
        $text = is_file($path) ? Quiet::call(static fn () => file_get_contents($path)) : false;
        if ($text === false) {
            $this->fail('it does not exist or cannot be read');
        }
        $object = json_decode(self::toStrictJson($text));
        if (!$object instanceof \stdClass) {
            $cause = json_last_error() === JSON_ERROR_NONE ? '' : ': ' . json_last_error_msg();
            $this->fail("expected one JSON object$cause");
        }
        $values = [];
        foreach (get_object_vars($object) as $key => $value) {
            $folded = self::fold((string) $key);
            if (json_encode($values[$folded] ?? $value) !== json_encode($value)) {
                $this->fail("$key is set twice, with different values");
            }
            [$values[$folded], $this->unread[$folded]] = [$value, (string) $key];
        }
        $this->values = $values;
    }

    public static function fold(string $key): string
    {
        return strtolower(str_replace(['_', '-', ' '], '', $key));
    }

    public function has(string $key): bool
    {
        unset($this->unread[self::fold($key)]);
        return isset($this->values[self::fold($key)]);
    }

    public function text(string $key): ?string
    {
        return $this->has($key) ? $this->expand($key, $this->values[self::fold($key)]) : null;
    }

    public function number(string $key): ?int
    {
        $text = $this->text($key);
        if ($text !== null && preg_match('/^\d{1,10}(\.0)?$/D', trim($text)) !== 1) {
            $this->fail("$key must be a whole number, not \"$text\"");
        }
        return $text === null ? null : (int) $text;
    }

    /** Returns seconds. */
    public function duration(string $key): ?float
    {
        $text = $this->text($key);
        if ($text === null) {
            return null;
        }
        if (preg_match('/^(\d+(?:\.\d+)?) ?(ms|s|m|h)?$/D', trim($text), $parts) !== 1) {
            $this->fail("$key must be milliseconds or a duration such as \"2s\", not \"$text\"");
        }
        $unit = ['ms' => 1, 's' => 1000, 'm' => 60_000, 'h' => 3_600_000][$parts[2] ?? 'ms'];
        return (float) $parts[1] * $unit / 1000;
    }

    /** Returns null for 0, which means no limit. */
    public function rate(string $key): ?float
    {
        $text = $this->text($key) ?? '0';
        if (!is_numeric($text) || $text < 0) {
            $this->fail("$key must be a number of messages per second, not \"$text\"");
        }
        return (float) $text ?: null;
    }

    public function boolean(string $key): bool
    {
        return match (strtolower(trim($this->text($key) ?? 'false'))) {
            'true' => true,
            'false' => false,
            default => $this->fail("$key must be true or false"),
        };
    }

    /** Resolves a path against the directory of this file. */
    public function path(string $key): ?string
    {
        $path = $this->text($key);
        return $path === null || preg_match('~^([a-z]:)?[/\\\\]~i', $path) === 1
            ? $path
            : realpath(dirname($this->path)) . DIRECTORY_SEPARATOR . $path;
    }

    public function logUnreadKeys(): void
    {
        // In a consumer's file, address and port are those of the consumer itself.
        foreach (array_diff_key($this->unread, ['address' => 0, 'port' => 0]) as $key) {
            error_log("courant: $this->path: ignored unsupported key \"$key\"");
        }
    }

    /** @return list<string> */
    public function list(string $key): array
    {
        $items = $this->has($key) ? $this->values[self::fold($key)] : [];
        return is_array($items)
            ? array_map(fn (mixed $item): string => $this->expand($key, $item), $items)
            : $this->fail("$key must be a list of strings");
    }

    public function fail(string $problem): never
    {
        throw new ConfigException("invalid configuration file $this->path: $problem");
    }

    /** A variable outside a string is quoted, so that its value cannot change the structure. */
    private static function toStrictJson(#[\SensitiveParameter] string $text): string
    {
        return (string) preg_replace_callback([
            '~^\xEF\xBB\xBF|' . self::SKIP_STRINGS . '|\$\{[^}"\n]*\}|//[^\n]*|/\*.*?\*/~s',
            '~' . self::SKIP_STRINGS . '|,(?=\s*[}\]])~s',
        ], static fn (array $match) => $match[0][0] === '$' ? json_encode($match[0]) : ' ', $text);
    }

    private function expand(string $key, mixed $value): string
    {
        if (!is_string($value)) {
            return is_scalar($value)
                ? (string) json_encode($value)
                : $this->fail("$key must be a string or a number");
        }
        $replace = function (array $match) use ($key): string {
            if ($match[1] !== '') {
                return substr($match[0], 1);
            }
            [$name, $fallback] = explode(':-', $match[2], 2) + [1 => null];
            $text = getenv($name);
            if ($text === false && $fallback === null) {
                $this->fail("$key needs the environment variable $name, which is not set");
            }
            return (string) $text === '' ? $fallback ?? '' : $text;
        };
        return (string) preg_replace_callback('/(\$?)\$\{([^}]*)\}/', $replace, $value);
    }
}
