<?php

declare(strict_types=1);

namespace Courant\Exception;

/** The broker returned an error. Its number and name never change. */
final class BrokerException extends \RuntimeException implements CourantException
{
    public const NO_SUCH_QUEUE = 201;
    public const NO_SUCH_TOPIC = 202;
    public const NO_SUCH_EXCHANGE = 203;
    public const DECLARED_OTHERWISE = 205;
    public const NO_SUCH_SUBSCRIBER = 215;
    public const NO_SUCH_MESSAGE = 216;
    public const NOT_ALLOWED = 300;
    public const BAD_CREDENTIALS = 301;
    public const LOGIN_UNAVAILABLE = 310;
    public const QUEUE_FULL = 403;
    public const NOT_OPEN = 502;
    public const TOO_MANY_IN_FLIGHT = 604;
    public const MEMORY_ALARM = 613;
    public const TOO_MANY_REQUESTS = 614;
    public const CLOSING = 701;
    public const DISK_FULL = 703;
    public const NO_LEADER = 704;
    public const LEADER_CHANGED = 705;

    public readonly Retry $retry;

    public function __construct(
        public readonly int $number,
        public readonly string $name,
        string $description,
    ) {
        parent::__construct("$description (error $number $name)", $number);
        $this->retry = Retry::forNumber($number);
    }

    /**
     * @internal
     * @param array{number: int, name?: string, detail?: string} $problem
     */
    public static function fromProblem(array $problem): self
    {
        $detail = $problem['detail'] ?? '';
        $method = match ($problem['number']) {
            self::NO_SUCH_QUEUE => 'declareQueue(), or set the option declare',
            self::NO_SUCH_TOPIC => 'declareTopic(), or set the option declare',
            self::NO_SUCH_EXCHANGE => 'declareExchange()',
            self::NO_SUCH_SUBSCRIBER => 'declareSubscriber()',
            default => null,
        };
        // The broker's advice is in the syntax of a protocol.
        if ($method !== null && preg_match('/^(.* does not exist); /s', $detail, $parts) === 1) {
            $detail = "$parts[1]; create it with admin->$method";
        }
        return new self($problem['number'], $problem['name'] ?? '', $detail);
    }

    /** Whether the broker as a whole cannot take requests now, so that the client waits for it. */
    public function isUnavailable(): bool
    {
        return in_array($this->number, [
            self::LOGIN_UNAVAILABLE,
            self::TOO_MANY_IN_FLIGHT,
            self::MEMORY_ALARM,
            self::TOO_MANY_REQUESTS,
            self::DISK_FULL,
            self::NO_LEADER,
        ], true);
    }
}
