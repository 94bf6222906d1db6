<?php

declare(strict_types=1);

namespace Courant\Tests;

use Courant\Admin\QueueSettings;
use Courant\Exception\ConfigException;
use Courant\Message;
use Courant\Reject;

/** Middleware around a handler, in `work` and in `drain`. */
final class MiddlewareTest extends WorkerCase
{
    public function testTheFirstMiddlewareIsOutermostAndCanSkipTheHandler(): void
    {
        $step = fn (string $name) => function (Message $message, \Closure $next) use ($name): void {
            $this->note($name);
            if ($message->data() !== "skip $name") {
                $next($message);
            }
            $this->note("/$name");
        };
        $this->app->publish('queue:q', 'skip b');
        $this->app->publish('queue:q', 'job');
        $this->work(fn () => $this->note('handler'), middleware: [$step('a'), $step('b')]);
        $this->awaitEmpty();
        self::assertSame(1, $this->noted(strtr('a b /b /a a b handler /b /a', ' ', "\n")));
    }

    public function testMiddlewareCanReplaceOrForgiveAnError(): void
    {
        $this->app->admin->changeQueue('q', new QueueSettings(maxAttempts: 9));
        $this->app->admin->declareQueue('q/dead');
        $this->app->publish('queue:q', 'bad');
        $this->app->publish('queue:q', 'forgiven');
        $judge = function (Message $message, \Closure $next): void {
            try {
                $next($message);
            } catch (\DomainException $error) {
                if ($error->getMessage() !== 'forgiven') {
                    throw new Reject("very {$error->getMessage()}");
                }
            }
        };
        $fail = fn (Message $message) => throw new \DomainException($message->data());
        self::assertSame(2, $this->app->drain('queue:q', $fail, middleware: [$judge]));
        $this->awaitEmpty();
        $this->await(fn (): bool => $this->app->admin->queue('q/dead')->ready === 1);
        self::assertSame(1, $this->noted('Reject: very bad'));
    }

    public function testMiddlewareDoesNotHideAGenerator(): void
    {
        // Without a retry, `drain` cannot claim the job again after a stall.
        $this->app->admin->changeQueue('q', new QueueSettings(maxAttempts: 1));
        $this->app->publish('queue:q', 'job');
        $passes = function (Message $message, \Closure $next): void {
            $next($message);
        };
        $this->app->drain('queue:q', fn () => (fn () => yield 1)(), middleware: [$passes]);
        self::assertSame(1, $this->noted('the handler returned a generator'));
    }

    public function testInvalidMiddlewareIsRejected(): void
    {
        $lazy = function (): \Generator {
            yield;
        };
        foreach (['callable, not int' => 7, 'is a generator' => $lazy] as $text => $each) {
            try {
                $this->app->drain('queue:q', fn () => null, middleware: [$each]);
                self::fail("no error has the text: $text");
            } catch (ConfigException $error) {
                self::assertStringContainsString($text, $error->getMessage());
            }
        }
    }
}
