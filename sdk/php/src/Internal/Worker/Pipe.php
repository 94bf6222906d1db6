<?php

declare(strict_types=1);

namespace Courant\Internal\Worker;

use Courant\Internal\Poll;
use Courant\Internal\Quiet;

/**
 * One end of the socket between a worker and its child. It carries arrays of plain values.
 *
 * @internal
 */
final class Pipe
{
    /** Whether the other process has ended. */
    public bool $closed = false;
    private string $input = '';

    /** @param resource $stream */
    public function __construct(private $stream)
    {
        stream_set_blocking($stream, false);
        stream_set_read_buffer($stream, 0);
    }

    /**
     * Blocks until the frame has been written, or the other process has ended.
     *
     * @param array<string, mixed> $frame
     */
    public function write(array $frame): void
    {
        $bytes = serialize($frame);
        $bytes = pack('N', strlen($bytes)) . $bytes;
        $length = strlen($bytes);
        for ($offset = 0; $offset < $length; $offset += $count) {
            $count = Quiet::call(
                fn () => fwrite($this->stream, substr($bytes, $offset, 256 << 10)),
            );
            if ($count === false) {
                return;
            }
            if ($count === 0) {
                $poll = new Poll();
                $poll->write[] = $this->stream;
                $poll->wait();
            }
        }
    }

    /** @return ?array<string, mixed> The next frame, if it has arrived. */
    public function read(): ?array
    {
        while (true) {
            $length = strlen($this->input) >= 4 ? unpack('N', $this->input)[1] : INF;
            if (strlen($this->input) - 4 >= $length) {
                $frame = substr($this->input, 4, $length);
                $this->input = substr($this->input, 4 + $length);
                return unserialize($frame, ['allowed_classes' => false]);
            }
            $bytes = Quiet::call(fn () => fread($this->stream, 256 << 10));
            if ($bytes === false || $bytes === '') {
                $this->closed = $bytes === false || stream_get_meta_data($this->stream)['eof'];
                return null;
            }
            $this->input .= $bytes;
        }
    }

    public function watch(Poll $poll): void
    {
        $poll->read[] = $this->stream;
    }

    public function close(): void
    {
        if (is_resource($this->stream)) {
            fclose($this->stream);
        }
    }
}
