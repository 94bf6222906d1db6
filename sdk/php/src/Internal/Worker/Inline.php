<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Exception\BrokerException;
use Courant\Internal\Clock;
use Courant\Internal\Http\Request;
use Courant\Internal\Received;
use Courant\Internal\Session;

/**
 * Claims the messages of one queue one at a time, and runs their handler in this process.
 *
 * @internal
 */
final class Inline
{
    /** When the lease of the latest claim ends. */
    private float $expires = 0;

    public function __construct(
        private readonly Session $session,
        private readonly Settings $settings,
        public readonly string $queue,
    ) {
    }

    /** Returns null if no message is ready. */
    public function claim(): ?Received
    {
        // The short wait covers the time that the broker needs to load a long queue.
        $query = ['lease' => Clock::duration($this->settings->lease), 'timeout' => '100ms'];
        $request = new Request('POST', Request::queuePath($this->queue, 'claim'), $query);
        $messages = $this->session->transport->call($request)['messages'];
        $this->expires = Clock::now() + $this->settings->lease;
        $features = $this->session->transport->features;
        return $messages === [] ? null : new Received($messages[0], $this->queue, null, $features);
    }

    /** Runs the handler for the latest claim. Returns false if the lease ended too early. */
    public function handle(Received $received): bool
    {
        [$session, $settings] = [$this->session, $this->settings];
        $verdict = Invoker::invoke($session, $settings->handler, $received, $settings->lease);
        $canSettle = $verdict->action === 'ack' || Clock::now() < $this->expires;
        if ($received->committed || $canSettle && $this->settle($received, $verdict)) {
            return true;
        }
        $session->warn(
            "cannot $verdict->action message {$received->json['id']} in queue $this->queue: its "
            . 'lease has ended, so it may run again or be dead-lettered. Raise lease',
        );
        return false;
    }

    /** Returns whether the broker has applied the verdict. */
    public function settle(Received $received, Verdict $verdict): bool
    {
        ['id' => $id, 'attempt' => $attempt] = $received->json;
        $body = [$verdict->action => [$id]] + $verdict->fields;
        try {
            $path = Request::queuePath($this->queue, 'settle');
            return $this->session->transport->call(Request::json($path, $body))['refused'] === [];
        } catch (BrokerException $error) {
            return $this->settle($received, $verdict->fallback($attempt) ?? throw $error);
        }
    }
}
