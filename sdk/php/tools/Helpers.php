<?php

declare(strict_types=1);

namespace Courant\Tools;

use Courant\Testing\Broker;

/** Executes the scenario runner's commands for the test helpers. */
final class Helpers
{
    /** @param array<string, mixed> $command */
    public static function execute(Broker $broker, array $command, \Closure $handler): mixed
    {
        return match ($command['op']) {
            'test_jobs' => ['jobs' => $broker->jobs($command['to'])],
            'test_advance' => $broker->advance(Fields::seconds($command, 'ms')),
            'test_deliver_twice' => $broker->deliverTwice(),
            'test_run_all' => self::orRaised(
                static fn (): array => ['count' => $broker->runAll([$command['from'] => $handler])],
            ),
            'test_call' => self::orRaised(fn () => $broker->call($handler, $command['json'])),
        };
    }

    private static function orRaised(\Closure $run): mixed
    {
        try {
            return $run();
        } catch (\RuntimeException $error) {
            // The SDK's own exceptions are subclasses.
            return $error::class === \RuntimeException::class
                ? ['raised' => $error->getMessage()]
                : throw $error;
        }
    }
}
