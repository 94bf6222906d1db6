<?php

declare(strict_types=1);

namespace Courant\Tools;

use Courant\Client;
use Courant\Exception\CanceledException;
use Courant\Message;
use Courant\Reject;
use Courant\Snooze;
use Courant\Transaction;

/** What a scenario's handler and middleware do with a message. */
final class Action
{
    /** @param array<string, mixed> $action */
    public static function perform(array $action, Client $client, Message $message): void
    {
        if (($action['crash_on'] ?? null) === $message->payload) {
            posix_kill(posix_getpid(), SIGKILL);
        }
        try {
            $message->sleep(Fields::seconds($action, 'sleep_ms') ?? 0);
        } catch (CanceledException $error) {
            Driver::emit(['event' => 'cancelled']);
            throw $error;
        }
        usleep(1000 * ($action['block_ms'] ?? 0));
        self::publish($action, $client, $message);
        if (isset($action['reply'])) {
            $message->reply($action['reply']);
        }
        if (isset($action['complete'])) {
            $message->complete($action['complete'], 'application/json');
        }
        match (true) {
            isset($action['fail']) => throw new \RuntimeException($action['fail']),
            isset($action['reject']) => throw new Reject($action['reject']),
            isset($action['snooze_ms']) => throw new Snooze($action['snooze_ms'] / 1000),
            default => null,
        };
    }

    /** @param array<string, mixed> $action */
    private static function publish(array $action, Client $client, Message $message): void
    {
        static $publisher;
        if (isset($action['forward'])) {
            $client->publish($action['forward'], 'forwarded');
        }
        if (isset($action['result'])) {
            $client->result($action['result'], 2);
        }
        if ($to = $action['enqueue'] ?? $action['detach'] ?? null) {
            $publisher ??= $client->publisher();
            $publisher->publish($to, 'enqueued');
        }
        if (isset($action['commit'])) {
            $client->transaction(static function (Transaction $both) use ($action, $message): void {
                $both->publish($action['commit'], 'committed');
                if (!isset($action['ackless'])) {
                    $both->ack($message);
                }
            });
        }
    }

    /** @param array<string, string> $layer */
    public static function middleware(array $layer): \Closure
    {
        return static function (Message $message, \Closure $next) use ($layer): void {
            if (($layer['skip_on'] ?? null) === $message->payload) {
                return;
            }
            try {
                $next($message);
            } catch (\Exception $error) {
                throw new Reject("{$layer['name']}: {$error->getMessage()}");
            }
        };
    }
}
