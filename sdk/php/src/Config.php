<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;
use Courant\Internal\ConfigFile;

/** The contents of a configuration file. */
final class Config
{
    /**
     * @param array{queueSize?: int, maxRetries?: int, whenFull?: WhenFull, rate?: float,
     *     connections?: int} $publisher The named arguments for `Client::publisher`.
     * @param array{concurrency?: int, buffer?: int, lease?: float, grace?: float} $worker The named
     *     arguments for `Client::work`.
     * @param ?string $name The `subscriber` for `Client::work`.
     * @param list<string> $topics The sources for `Client::work`, as `topic:NAME`.
     */
    private function __construct(
        #[\SensitiveParameter] public readonly string $url,
        public readonly Options $options,
        public readonly array $publisher,
        public readonly array $worker,
        public readonly ?string $name,
        public readonly array $topics,
    ) {
    }

    /**
     * Reads a JSON file, which can be that of a Polestar publisher or consumer.
     *
     * The broker's HTTP listener is specified by `url`, by `hubAddress` and `hubPort`, or by
     * `address` and `port` (24353 by default). The optional keys are tls, user, password, token,
     * namespace, declare, caFile, certFile, keyFile, timeout, dialTimeout, writeTimeout,
     * readTimeout, queueSize, whenFull (or queueFullBehaviour), rate, maxRetries, connections,
     * concurrency, buffer, lease, grace, name and topics. Case and underscores in keys do not
     * matter. Other keys are reported to `error_log` and ignored.
     *
     * Paths are relative to the file. Durations are milliseconds or strings such as "2s", and a
     * timeout of 0 selects the default. `${VAR}` and `${VAR:-default}` expand to environment
     * variables, in a string or in place of a value. In a file without `url`, `declare` defaults
     * to true.
     *
     * @throws ConfigException
     */
    public static function load(string $path): self
    {
        $file = new ConfigFile($path);
        $publisher = [
            'queueSize' => $file->number('queueSize'),
            'maxRetries' => $file->number('maxRetries'),
            'whenFull' => self::whenFull($file),
            'rate' => $file->rate('rate'),
            'connections' => $file->number('connections'),
        ];
        $worker = [
            'concurrency' => $file->number('concurrency'),
            'buffer' => $file->number('buffer'),
            'lease' => $file->duration('lease'),
            'grace' => $file->duration('grace'),
        ];
        $isSet = static fn (mixed $value): bool => $value !== null;
        $config = new self(
            self::url($file),
            self::options($file),
            array_filter($publisher, $isSet),
            array_filter($worker, $isSet),
            $file->text('name'),
            array_map(static fn (string $name): string => "topic:$name", $file->list('topics')),
        );
        $file->logUnreadKeys();
        return $config;
    }

    /** @return array<string, mixed> Omits the URL, which can contain a password. */
    public function __debugInfo(): array
    {
        return ['url' => '(hidden)'] + get_object_vars($this);
    }

    private static function url(ConfigFile $file): string
    {
        $url = $file->text('url') ?? 'courant://' . self::address($file);
        return $file->boolean('tls')
            ? (string) preg_replace('~^(courant|http)://~i', '$1s://', trim($url))
            : $url;
    }

    private static function address(ConfigFile $file): string
    {
        // In a consumer's file, address and port are those of the consumer itself.
        $isConsumer = $file->has('hubAddress') || $file->has('hubPort');
        [$hostKey, $portKey] = $isConsumer ? ['hubAddress', 'hubPort'] : ['address', 'port'];
        $host = $file->text($hostKey)
            ?? $file->fail("the required key $hostKey is missing: add it, or add url");
        if (preg_match('/^([^:]+|\[.+\]):\d+$/D', $host) === 1) {
            return $host;
        }
        $port = $file->number($portKey)
            ?? ($isConsumer ? $file->fail('the required key hubPort is missing') : 24353);
        if ($port < 1 || $port > 65535) {
            $file->fail("$portKey must be from 1 to 65535, not $port");
        }
        return (str_contains($host, ':') ? '[' . trim($host, '[]') . ']' : $host) . ":$port";
    }

    private static function options(ConfigFile $file): Options
    {
        // Polestar's clients declare nothing.
        $declare = $file->has('declare') ? $file->boolean('declare') : !$file->has('url');
        $arguments = ['declare' => $declare];
        foreach (['token', 'user', 'password', 'namespace'] as $key) {
            $arguments[$key] = $file->text($key);
        }
        foreach (['caFile', 'certFile', 'keyFile'] as $key) {
            $arguments[$key] = $file->path($key);
        }
        foreach (['timeout', 'dialTimeout', 'writeTimeout', 'readTimeout'] as $key) {
            $arguments += array_filter([$key => $file->duration($key)]);
        }
        return new Options(...$arguments);
    }

    private static function whenFull(ConfigFile $file): ?WhenFull
    {
        $keys = ['whenFull', 'queueFullBehavior', 'queueFullBehaviour'];
        $key = current(array_filter($keys, $file->has(...))) ?: 'whenFull';
        return match (ConfigFile::fold($file->text($key) ?? '')) {
            '' => null,
            'block' => WhenFull::Block,
            'dropnew', 'dropnewest' => WhenFull::DropNew,
            'dropold', 'dropoldest' => WhenFull::DropOld,
            'fail' => WhenFull::Fail,
            default => $file->fail("$key must be block, drop_new, drop_old or fail"),
        };
    }
}
