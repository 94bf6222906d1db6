<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Codec\Json;

/**
 * An HTTP request.
 *
 * @internal
 */
final class Request
{
    /**
     * @param array<string, string|int> $query
     * @param float $wait The seconds for which the broker may be silent on purpose.
     */
    public function __construct(
        private readonly string $method,
        private readonly string $path,
        private readonly array $query = [],
        public readonly string $body = '',
        public readonly float $wait = 0,
    ) {
    }

    /** @param array<string, mixed> $body */
    public static function json(string $path, array $body): self
    {
        return new self('POST', $path, body: (new Json())->encode((object) $body));
    }

    public static function queuePath(string $queue, string $action): string
    {
        return '/v1/queues/' . rawurlencode($queue) . "/$action";
    }

    public function head(Endpoint $endpoint, string $address): string
    {
        $query = $this->query + array_filter(['namespace' => $endpoint->namespace], strlen(...));
        $target = rtrim("$this->path?" . http_build_query($query, '', '&', PHP_QUERY_RFC3986), '?');
        return "$this->method $target HTTP/1.1\r\nHost: $address\r\nUser-Agent: courant-php\r\n"
            . $endpoint->authorization()
            . "Content-Type: application/json\r\n"
            . 'Content-Length: ' . strlen($this->body) . "\r\n\r\n";
    }
}
