<?php

declare(strict_types=1);

namespace Courant;

/**
 * Creates spans, for example with OpenTelemetry. Without a tracer, the client still copies the W3C
 * trace context from the message that a handler receives to the messages that it publishes.
 */
interface Tracer
{
    /**
     * Starts a span for a message, and adds its trace context to `$headers`.
     *
     * @param array<string, mixed> $headers
     * @return \Closure(?\Throwable): void Ends the span with the outcome.
     */
    public function startPublish(string $to, array &$headers): \Closure;

    /**
     * Starts and activates a span whose parent is in the message's headers.
     *
     * @return \Closure(?\Throwable): void Ends the span with what the handler threw.
     */
    public function startHandler(string $queue, Message $message): \Closure;
}
