<?php

declare(strict_types=1);

namespace Courant\Internal;

use Courant\Bytes;
use Courant\CancelReason;
use Courant\Exception\BrokerException;
use Courant\Exception\CanceledException;
use Courant\Exception\ConfigException;
use Courant\Exception\DecodeException;
use Courant\Exception\NoResultException;
use Courant\Exception\Retry;
use Courant\Exception\TimeoutException;
use Courant\Internal\Http\Request;
use Courant\JobStatus;
use Courant\Message;
use Courant\Properties;
use Courant\Transaction;

/**
 * Stores and awaits the results of jobs.
 *
 * @internal
 */
final class Results
{
    private const BYTES_MAX = 1 << 20;
    /** The time for a new claim ID to get from the worker to the handler's process. */
    private const NEW_CLAIM_SECONDS = 3.0;
    private const SETTINGS = [
        'durable' => true, 'message_ttl' => 24 * 3600 * 1000, 'dead_letter' => 'none',
    ];
    /** The states in which waiting for a result is pointless. */
    private const ENDINGS = [
        'dead' => 'it was dead-lettered',
        'canceled' => 'it was canceled',
        'discarded' => 'it was discarded',
        'acked' => 'it was acked without one, or the result has expired or is not readable by '
            . 'this user',
        'unknown' => 'the broker does not know this ID or has forgotten its outcome, or the user '
            . 'lacks the consume permission for its queue',
    ];

    public function __construct(private readonly Session $session)
    {
    }

    public function await(string $id, float $timeout): Message
    {
        if (!($timeout > 0)) {
            throw new ConfigException("cannot wait for job $id: timeout must be greater than 0");
        }
        $fields = ['op' => 'message_status', 'id' => $id, 'result' => true];
        [$deadline, $state, $last, $hasMetAlarm] = [Clock::now() + $timeout, '', null, false];
        for ($delay = 0.02; ($left = $deadline - Clock::now()) > 0; $delay = min($delay * 2, 1)) {
            try {
                $request = Request::json('/v1/admin', $fields);
                $json = $this->session->transport->call($request, timeout: $left);
                if (($result = $this->outcome($id, $json)) !== null) {
                    return $result;
                }
                // A key costs the broker a scan once its deduplication window has ended.
                if (str_starts_with($fields['id'], 'key:')) {
                    $fields['id'] = $json['copies'][0]['first_id'] ?? $id;
                }
                [$state, $last] = [": its state was {$json['state']}", null];
                if (isset($json['alarm'])) {
                    $hasMetAlarm = true;
                    Trouble::$job?->noteStall();
                }
            } catch (BrokerException $error) {
                $last = $error->retry === Retry::Later ? $error : throw $error;
            } catch (TimeoutException $error) {
                $last = $error->getPrevious();
            }
            (new Poll())->wait(min(Clock::now() + $delay, $deadline));
        }
        Trouble::$job?->endStall();
        $late = new TimeoutException("no result of job $id within $timeout s$state", false, $last);
        throw $hasMetAlarm ? Trouble::blame($late) : $late;
    }

    public function store(Message $job, mixed $data, ?string $contentType): void
    {
        [$payload, $contentType] = $this->session->codecs->encode($data, $contentType);
        self::validate($job, strlen($payload));
        try {
            $this->storePayload($job, $payload, $contentType);
        } catch (TimeoutException $error) {
            if ($error->unknown || $job->received->doubt === null) {
                throw $error;
            }
            $problem = "cannot complete job $job->id: the request timed out, and an earlier commit "
                . 'may or may not have been applied';
            throw Trouble::blame(new TimeoutException($problem, true, $error->getPrevious()));
        }
    }

    private function storePayload(Message $job, string $payload, ?string $contentType): void
    {
        $queue = "$job->queue/results";
        $fields = new Properties(
            contentType: $contentType,
            correlationId: $job->received->firstId ??= $this->firstId($job),
            // The key lets the broker confirm a repeated commit whose first reply was lost.
            dedup: $job->received->resultKey ??= bin2hex(random_bytes(16)),
        );
        $build = static function (Transaction $commit) use ($job, $queue, $payload, $fields): void {
            $commit->ack($job);
            $commit->publish("queue:$queue", new Bytes($payload), properties: $fields);
        };
        if ($this->session->options->declare) {
            // The transaction would create the queue without a TTL.
            $this->declare($queue, BrokerException::NOT_ALLOWED);
        }
        try {
            $this->commit($job->received, $build);
        } catch (BrokerException $error) {
            if ($error->number !== BrokerException::NO_SUCH_QUEUE) {
                throw $error;
            }
            $this->declare($queue);
            $this->commit($job->received, $build);
        }
    }

    private function commit(Received $job, \Closure $build): void
    {
        $claimId = $job->claimId();
        try {
            Transaction::run($this->session, $build, null, repeatable: true);
        } catch (BrokerException $error) {
            if ($error->number !== BrokerException::NOT_OPEN) {
                throw $error;
            }
            // After a broker restart, the worker may have claimed the job again under a new ID.
            $deadline = Clock::now() + self::NEW_CLAIM_SECONDS;
            while ($job->claimId() === $claimId) {
                $canWait = $job->hasParent() && Clock::now() < $deadline;
                if (!$canWait || $job->awaitCancel(0.05) !== null) {
                    throw new CanceledException(CancelReason::LeaseLost);
                }
            }
            $this->commit($job, $build);
        }
    }

    /**
     * Returns null if the job has not ended.
     *
     * @param array<string, mixed> $json
     */
    private function outcome(string $id, array $json): ?Message
    {
        if (isset($json['result'])) {
            ['message' => $fields, 'bytes' => $bytes] = $json['result'];
            $result = new Message($this->session, new Received($fields));
            return strlen($result->payload) === $bytes
                ? $result
                : throw new DecodeException("the result of job $id has $bytes bytes, over 1 MiB");
        }
        $ending = self::ENDINGS[$json['state']] ?? null;
        return $ending === null
            ? null
            : throw new NoResultException("job $id has no result: $ending", new JobStatus($json));
    }

    private static function validate(Message $job, int $bytes): void
    {
        $problem = match (true) {
            $job->queue === null => 'the message does not come from work or drain',
            $job->received->committed => 'the handler has already acked it',
            $bytes > self::BYTES_MAX => "the result has $bytes bytes, but the limit is 1 MiB. "
                . 'Store it elsewhere, and complete the job with its location',
            default => null,
        };
        if ($problem !== null) {
            throw new ConfigException("cannot complete the job: $problem");
        }
    }

    private function firstId(Message $job): string
    {
        $json = $this->session->admin('message_status', ['id' => $job->id, 'queue' => $job->queue]);
        if (!isset($json['copies'][0])) {
            $job->received->void = true;
            throw new CanceledException(CancelReason::LeaseLost);
        }
        return $json['copies'][0]['first_id'];
    }

    private function declare(string $name, ?int $ignored = null): void
    {
        try {
            $this->session->admin('declare_queue', ['name' => $name, 'settings' => self::SETTINGS]);
        } catch (BrokerException $error) {
            if (!in_array($error->number, [BrokerException::DECLARED_OTHERWISE, $ignored], true)) {
                throw $error;
            }
        }
    }
}
