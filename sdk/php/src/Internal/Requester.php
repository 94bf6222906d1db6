<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Exception\BrokerException;
use Courant\Exception\TimeoutException;
use Courant\Internal\Http\Request;
use Courant\Message;
use Courant\Properties;
use Courant\Subscription;

/**
 * Sends a request. Each has its own reply key, so a late reply cannot reach a later request.
 *
 * @internal
 */
final class Requester
{
    private const EXCHANGE = 'courant.replies';

    public function __construct(private readonly Session $session)
    {
    }

    public function request(
        string $to,
        mixed $data,
        Properties $properties,
        string $key,
        ?float $timeout,
    ): Message {
        $deadline = Clock::now() + ($timeout ?? $this->session->options->timeout);
        $id = bin2hex(random_bytes(16));
        $address = 'exchange:' . self::EXCHANGE . " key:$id";
        $properties = $properties->with(replyTo: $address, correlationId: $id);
        $replies = $this->subscribe($id, $deadline);
        $message = $this->session->prepare($to, $data, $properties, $key);
        $confirm = $this->session->publish($message, $deadline - Clock::now());
        return $replies->next($deadline - Clock::now()) ?? throw $this->timedOut($to, $confirm->id);
    }

    /** Returns the error for a missing reply, which costs a job no attempt during an alarm. */
    private function timedOut(string $to, string $id): TimeoutException
    {
        $error = new TimeoutException("no reply from $to arrived in time", unknown: true);
        $request = Request::json('/v1/admin', ['op' => 'message_status', 'id' => $id]);
        try {
            $status = Trouble::$job ? $this->session->transport->call($request, timeout: 1) : [];
        } catch (BrokerException | TimeoutException) {
            return $error;
        }
        return isset($status['alarm']) ? Trouble::blame($error) : $error;
    }

    private function subscribe(string $key, float $deadline): Subscription
    {
        $from = 'exchange:' . self::EXCHANGE;
        try {
            return new Subscription($this->session, $from, $key, $deadline - Clock::now());
        } catch (BrokerException $error) {
            $missing = [BrokerException::NO_SUCH_TOPIC, BrokerException::NO_SUCH_EXCHANGE];
            if (!in_array($error->number, $missing, true)) {
                throw $error;
            }
        }
        $this->session->admin('declare_exchange', ['name' => self::EXCHANGE, 'kind' => 'direct']);
        return new Subscription($this->session, $from, $key, $deadline - Clock::now());
    }
}
