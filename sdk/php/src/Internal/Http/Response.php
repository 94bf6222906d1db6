<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Exception\BrokerException;
use Courant\Exception\ConnectionException;

/**
 * Parses an HTTP/1.1 response as its bytes arrive.
 *
 * @internal
 */
final class Response
{
    private const HEAD_MAX = 64 << 10;
    /** JSON can escape each byte of the largest payload as six. */
    private const BODY_MAX = 128 << 20;

    /** This is 0 until the headers have arrived. */
    public int $status = 0;
    public string $body = '';
    public bool $complete = false;
    public bool $closes = false;
    /** @var list<string> The broker's optional features, which the response to a claim lists. */
    public array $features = [];

    private string $input = '';
    private bool $chunked = false;
    /** The bytes that the body or its current chunk still lacks. */
    private int $missing = 0;
    private bool $inTrailer = false;

    /** @throws \UnexpectedValueException */
    public function feed(string $bytes): void
    {
        $this->input .= $bytes;
        while (!$this->complete && ($this->status === 0 ? $this->readHead() : $this->readBody())) {
            if (strlen($this->body) > self::BODY_MAX) {
                throw new \UnexpectedValueException('the response is too large');
            }
        }
        if (strlen($this->input) > self::HEAD_MAX) {
            throw new \UnexpectedValueException('the headers of the response are too large');
        }
    }

    /**
     * Returns the decoded body of a successful response.
     *
     * @return array<string, mixed>
     * @throws BrokerException|ConnectionException
     */
    public function json(): array
    {
        $json = $this->body === '' ? [] : json_decode($this->body, true);
        if (is_array($json) && $this->status < 300) {
            return $json;
        }
        if (is_array($json) && is_int($json['number'] ?? null)) {
            throw self::error($json);
        }
        throw new ConnectionException(
            "the response (status $this->status) is not from Courant: check the URL and any proxy",
            unknown: true,
        );
    }

    /** @param array{number: int, name?: string, detail?: string} $problem */
    public static function error(array $problem): BrokerException|ConnectionException
    {
        $error = BrokerException::fromProblem($problem);
        $lost = [BrokerException::CLOSING, BrokerException::LEADER_CHANGED];
        return in_array($error->number, $lost, true)
            ? new ConnectionException($error->getMessage(), unknown: true)
            : $error;
    }

    private function readHead(): bool
    {
        if (!str_starts_with('HTTP/1.', substr($this->input, 0, 7))) {
            throw new \UnexpectedValueException(
                "the response is not HTTP: use the broker's HTTP port, which is 7531 by default",
            );
        }
        $end = strpos($this->input, "\r\n\r\n");
        if ($end === false) {
            return false;
        }
        $head = substr($this->input, 0, $end + 2);
        $this->input = substr($this->input, $end + 4);
        $status = (int) substr($head, 9, 3);
        $this->status = $status < 200 ? 0 : $status;
        $this->chunked = preg_match('/^transfer-encoding:.*chunked/im', $head) === 1;
        $this->closes = preg_match('~^(connection:.*close|HTTP/1\.0)~im', $head) === 1;
        preg_match('/^courant-features:(.*)/im', $head, $features);
        $this->features = preg_split('/[\s,]+/', $features[1] ?? '', flags: PREG_SPLIT_NO_EMPTY);
        $hasLength = preg_match('/^content-length:\s*(\d+)/im', $head, $length) === 1;
        $this->missing = $hasLength && !$this->chunked ? (int) $length[1] : 0;
        // The broker always frames its bodies. Any other body is left unread.
        $this->closes = $this->closes || !$hasLength && !$this->chunked;
        return true;
    }

    private function readBody(): bool
    {
        if ($this->missing > 0) {
            $piece = substr($this->input, 0, $this->missing);
            $this->body .= $piece;
            $this->missing -= strlen($piece);
            $this->input = substr($this->input, strlen($piece));
            return $piece !== '';
        }
        if (!$this->chunked) {
            $this->complete = true;
            return true;
        }
        $end = strpos($this->input, "\r\n");
        if ($end === false) {
            return false;
        }
        $line = substr($this->input, 0, $end);
        $this->input = substr($this->input, $end + 2);
        $this->readChunkLine($line);
        return true;
    }

    private function readChunkLine(string $line): void
    {
        if ($this->inTrailer || $line === '') {
            $this->complete = $this->inTrailer && $line === '';
            return;
        }
        if (preg_match('/^[\da-f]{1,8}\b/i', $line, $size) !== 1) {
            throw new \UnexpectedValueException('the response has an invalid chunk');
        }
        $this->missing = (int) hexdec($size[0]);
        $this->inTrailer = $this->missing === 0;
    }
}
