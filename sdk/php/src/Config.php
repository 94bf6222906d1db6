<?php

declare(strict_types=1);

namespace Courant;

use Courant\Exception\ConfigException;
use Courant\Internal\ConfigFile;

/** The contents of a configuration file. */
final class Config
{
    /**
     * @param array{queueSize?: int, maxRetries?: int, whenFull?: WhenFull} $publisher The named
     *     arguments for `Client::publisher`.
     * @param ?string $name The `subscriber` for `Client::work`.
     * @param list<string> $topics The sources for `Client::work`, as `topic:NAME`.
     */
    private function __construct(
        #[\SensitiveParameter] public readonly string $url,
        public readonly Options $options,
        public readonly array $publisher,
        public readonly ?string $name,
        public readonly array $topics,
    ) {
    }

    /**
     * Reads a JSON file, which can be that of a Polestar publisher or consumer.
     *
     * The broker's HTTP listener is specified by `url`, by `hubAddress` and `hubPort`, or by
     * `address` and `port` (24353 by default). The optional keys are user, password, token,
     * namespace, declare, caFile, certFile, keyFile, dialTimeout, writeTimeout, readTimeout (in
     * milliseconds), queueSize, queueFullBehaviour, maxRetries, name and topics. Case and
     * underscores in keys do not matter, and other keys are ignored. In strings, `${VAR}` and
     * `${VAR:-default}` expand to environment variables.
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
        ];
        return new self(
            $file->text('url') ?? self::url($file),
            self::options($file),
            array_filter($publisher, static fn (mixed $value): bool => $value !== null),
            $file->text('name'),
            array_map(static fn (string $name): string => "topic:$name", $file->list('topics')),
        );
    }

    private static function url(ConfigFile $file): string
    {
        // In a consumer's file, address and port are those of the consumer itself.
        $isConsumer = $file->has('hubAddress') || $file->has('hubPort') || $file->has('topics');
        $hostKey = $isConsumer ? 'hubAddress' : 'address';
        $host = $file->text($hostKey)
            ?? $file->fail("the required key $hostKey is missing: add it, or add url");
        $port = $isConsumer
            ? $file->number('hubPort') ?? $file->fail('the required key hubPort is missing')
            : $file->number('port') ?? 24353;
        $host = str_contains($host, ':') ? '[' . trim($host, '[]') . ']' : $host;
        return "courant://$host:$port";
    }

    private static function options(ConfigFile $file): Options
    {
        $arguments = [];
        $texts = ['token', 'user', 'password', 'namespace', 'caFile', 'certFile', 'keyFile'];
        $timeouts = ['dialTimeout', 'writeTimeout', 'readTimeout'];
        foreach ($texts as $key) {
            $arguments[$key] = $file->text($key);
        }
        foreach (array_filter($timeouts, $file->has(...)) as $key) {
            $arguments[$key] = $file->number($key) / 1000;
        }
        $arguments['declare'] = match ($file->text('declare')) {
            'true' => true,
            'false', null => false,
            default => $file->fail('declare must be true or false'),
        };
        return new Options(...$arguments);
    }

    private static function whenFull(ConfigFile $file): ?WhenFull
    {
        $name = $file->text('queueFullBehaviour') ?? $file->text('whenFull');
        return match (ConfigFile::fold($name ?? '')) {
            '' => null,
            'block' => WhenFull::Block,
            'dropnew', 'dropnewest' => WhenFull::DropNew,
            'dropold', 'dropoldest' => WhenFull::DropOld,
            'fail' => WhenFull::Fail,
            default => $file->fail('queueFullBehaviour must be block, drop_new, drop_old or fail'),
        };
    }
}
