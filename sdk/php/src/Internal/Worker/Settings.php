<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\ConfigException;

/**
 * The validated options of a worker.
 *
 * @internal
 */
final class Settings
{
    /** The handler inside its middleware. */
    public readonly \Closure $handler;

    /** @param array<mixed> $middleware */
    public function __construct(
        \Closure $handler,
        public readonly int $concurrency = 1,
        public readonly int $buffer = 0,
        public readonly float $lease = 60,
        public readonly float $timeout = INF,
        public readonly ?\Closure $onFork = null,
        array $middleware = [],
    ) {
        $problem = match (true) {
            // `stream_select` cannot watch more than 1,024 descriptors.
            $concurrency < 1 || $concurrency > 500 => 'concurrency must be from 1 to 500',
            $buffer < 0 || $buffer > 4000 => 'buffer must be from 0 to 4000',
            !($lease >= 0.1 && $lease <= 43200) => 'lease must be from 0.1 to 43200 seconds',
            !($timeout > 0) => 'timeout must be greater than 0',
            (new \ReflectionFunction($handler))->isGenerator()
                => 'the handler is a generator, so its body would never run: remove yield',
            default => null,
        };
        if ($problem !== null) {
            throw new ConfigException("invalid worker: $problem");
        }
        $this->handler = Chain::compose($middleware, $handler);
    }
}
