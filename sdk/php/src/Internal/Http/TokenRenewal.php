<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Exception\ConnectionException;

/**
 * Makes a connection repeat a request once with a new token, if the client has a token source.
 *
 * @internal
 */
final class TokenRenewal
{
    /** Whether the last request failed only because of its token, and is to be repeated. */
    public bool $needsRepeat = false;

    private bool $isRepeat = false;
    /** Identifies the token of the last request. */
    private int $tokenCount = 0;

    public function __construct(private readonly Endpoint $endpoint)
    {
    }

    public function noteRequest(): void
    {
        [$this->isRepeat, $this->needsRepeat] = [$this->needsRepeat, false];
        $this->tokenCount = $this->endpoint->tokenCount;
    }

    /**
     * Reports the first rejection of a token as a lost connection, which every caller retries.
     *
     * @throws ConnectionException
     */
    public function check(Response $response): void
    {
        if ($response->status !== 401 || $this->endpoint->options->tokenSource === null) {
            return;
        }
        $this->endpoint->discardToken($this->tokenCount);
        if (!$this->isRepeat) {
            $this->needsRepeat = true;
            throw new ConnectionException('the broker no longer accepts the token');
        }
    }
}
