<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\DecodeException;
use Courant\Internal\Clock;
use Courant\Internal\Publishers;
use Courant\Internal\Received;
use Courant\Internal\Session;
use Courant\Internal\Trouble;
use Courant\Message;
use Courant\Reject;
use Courant\Snooze;

/**
 * Calls a handler and turns its result into a verdict.
 *
 * @internal
 */
final class Invoker
{
    private const COMPRESSED = '/zip|deflate|zlib|compress|zstd|snappy|brotli|\b(br|bz2|lz|xz)/i';

    /** @param float $flushWait The seconds to wait for each publisher that the handler has used. */
    public static function invoke(
        Session $session,
        \Closure $handler,
        Received $received,
        float $flushWait = INF,
    ): Verdict {
        $outer = [Session::$trace, Trouble::$job, Trouble::$source];
        [Trouble::$job, Trouble::$source] = [$received, $session->endpoint];
        [$message, $endSpan, $error, $start] = [null, null, null, Clock::now()];
        try {
            $message = new Message($session, $received);
            // The handler decompresses a payload itself.
            if (preg_match(self::COMPRESSED, $message->properties->contentEncoding ?? '') !== 1) {
                $message->data();
            }
            $headers = $message->properties->headers;
            Session::$trace = isset($headers['traceparent'])
                ? array_intersect_key($headers, ['traceparent' => 0, 'tracestate' => 0])
                : [];
            $endSpan = $session->options->tracer?->startHandler($received->queue, $message);
            $call = static fn () => $handler($message);
            $failure = Publishers::flushAfter($session, $call, $flushWait);
            // If a commit was not applied, a plain ack would lose its messages.
            $failure ??= $received->doubt;
            return $failure === null ? new Verdict('ack') : throw $failure;
        } catch (Snooze $error) {
            return Verdict::giveBack($error->delay);
        } catch (\Throwable $error) {
            if ($message === null && $error instanceof DecodeException) {
                $received->decodeError = $error;
            }
            $seconds = Clock::now() - $start;
            return self::judge($session, $received, $error)
                ->withDetails($received->features, $seconds, $error);
        } finally {
            [Session::$trace, Trouble::$job, Trouble::$source] = $outer;
            $received->thrown = $error;
            $endSpan?->__invoke($error);
        }
    }

    private static function judge(Session $session, Received $received, \Throwable $error): Verdict
    {
        ['id' => $id, 'attempt' => $attempt] = $received->json;
        $reason = get_debug_type($error) . ": {$error->getMessage()}";
        if (!$error instanceof Reject && Trouble::explains($error)) {
            $session->warn("message $id in queue $received->queue was postponed after $reason");
            return Verdict::giveBack(Trouble::DELAY);
        }
        $session->warn(
            "attempt $attempt of message $id in queue $received->queue failed with $reason "
            . "at {$error->getFile()}:{$error->getLine()}",
        );
        $received->error = $error;
        return match (true) {
            $error instanceof Reject => Verdict::reject($error->getMessage()),
            $error === $received->decodeError => Verdict::deadLetter($error->getMessage()),
            default => Verdict::nack($reason, $attempt),
        };
    }
}
