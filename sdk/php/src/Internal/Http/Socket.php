<?php

declare(strict_types=1);

namespace Courant\Internal\Http;

use Courant\Internal\Clock;
use Courant\Internal\Poll;
use Courant\Internal\Quiet;

/**
 * A non-blocking TCP or TLS socket. Its methods throw `UnexpectedValueException` with the cause.
 *
 * @internal
 */
final class Socket
{
    /** @var list<resource> Closing an inherited TLS stream would end the parent's session. */
    private static array $inherited = [];

    /** @var resource */
    private $stream;
    private bool $connected = false;
    private bool $established = false;
    private readonly float $deadline;
    private readonly int|false $pid;

    public function __construct(private readonly Endpoint $endpoint, string $host, string $target)
    {
        $options = $endpoint->options;
        if (($options->caFile ?? $options->certFile) !== null) {
            // PHP caches the targets of symbolic links, which change when a certificate is renewed.
            clearstatcache(true);
        }
        $context = stream_context_create([
            'socket' => ['tcp_nodelay' => true],
            'ssl' => array_filter([
                'peer_name' => trim($host, '[]'),
                'cafile' => $options->caFile,
                'local_cert' => $options->certFile,
                'local_pk' => $options->keyFile,
            ]),
        ]);
        $flags = STREAM_CLIENT_CONNECT | STREAM_CLIENT_ASYNC_CONNECT;
        $stream = Quiet::call(static fn () => stream_socket_client(
            "tcp://$target",
            timeout: $options->dialTimeout,
            flags: $flags,
            context: $context,
        ));
        $this->stream = $stream ?: throw new \UnexpectedValueException(Quiet::$warning);
        stream_set_blocking($stream, false);
        stream_set_read_buffer($stream, 0);
        $this->deadline = Clock::now() + $options->dialTimeout;
        $this->pid = getmypid();
    }

    public function __destruct()
    {
        if ($this->isInherited()) {
            self::$inherited[] = $this->stream;
            return;
        }
        // Forked children share the socket, so closing it would not end the connection.
        Quiet::call(fn () => stream_socket_shutdown($this->stream, STREAM_SHUT_RDWR));
        Quiet::call(fn () => fclose($this->stream));
    }

    public function isInherited(): bool
    {
        return $this->pid !== getmypid();
    }

    /** Continues the handshakes, and returns whether they are done. */
    public function establish(): bool
    {
        if ($this->established) {
            return true;
        }
        $this->connected = $this->connected || $this->checkConnected();
        $this->established = $this->connected && (!$this->endpoint->secure || $this->encrypt());
        if (!$this->established && Clock::now() >= $this->deadline) {
            throw new \UnexpectedValueException('the handshake took longer than the dial timeout');
        }
        return $this->established;
    }

    public function watch(Poll $poll, bool $writing): void
    {
        $poll->read[] = $this->stream;
        if ($writing || !$this->connected) {
            $poll->write[] = $this->stream;
        }
        $poll->until($this->established ? INF : $this->deadline);
    }

    /** Returns the bytes that have arrived, which can be none. */
    public function read(): string
    {
        $bytes = Quiet::call(fn () => fread($this->stream, 256 << 10));
        if ($bytes === false || $bytes === '' && stream_get_meta_data($this->stream)['eof']) {
            throw new \UnexpectedValueException(Quiet::$warning ?: 'the other end closed it');
        }
        return $bytes;
    }

    public function write(string $bytes): int
    {
        $written = Quiet::call(fn () => fwrite($this->stream, $bytes));
        if (Quiet::$warning !== '') {
            throw new \UnexpectedValueException(Quiet::$warning);
        }
        return (int) $written;
    }

    /** Tells the broker that no more requests follow. A response can still be read. */
    public function endWriting(): void
    {
        Quiet::call(fn () => stream_socket_shutdown($this->stream, STREAM_SHUT_WR));
    }

    private function checkConnected(): bool
    {
        [$read, $write, $except] = [null, [$this->stream], null];
        if (!Quiet::call(static fn () => stream_select($read, $write, $except, 0))) {
            return false;
        }
        if (stream_socket_get_name($this->stream, true) !== false) {
            return true;
        }
        // PHP reports the cause only in the warning of a failed write.
        Quiet::call(fn () => fwrite($this->stream, "\n"));
        throw new \UnexpectedValueException(
            preg_replace('/^.*errno=\d+ /', '', Quiet::$warning) ?: 'the connection was refused',
        );
    }

    private function encrypt(): bool
    {
        $versions = STREAM_CRYPTO_METHOD_TLSv1_2_CLIENT | STREAM_CRYPTO_METHOD_TLSv1_3_CLIENT;
        $result = Quiet::call(fn () => stream_socket_enable_crypto($this->stream, true, $versions));
        if ($result === false) {
            throw new \UnexpectedValueException('the TLS handshake failed: ' . Quiet::$warning);
        }
        return $result === true;
    }
}
