//! An in-process byte stream between a protocol and a WebSocket or another node.
//!
//! Each direction is a short channel of byte chunks, so backpressure reaches the other end.

use axum::body::Bytes;
use courant::cluster::{Origin, Tunnel};
use parking_lot::Mutex;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// The most bytes in one chunk on its way to the client.
const CHUNK_BYTES: usize = 16 << 10;
/// The most chunks on their way to the client.
const OUTGOING_CHUNKS: usize = 4;
/// The most bytes in one chunk on its way to another node.
pub(crate) const FORWARDED_CHUNK_BYTES: usize = 64 << 10;

/// The protocol's end of a pipe.
#[derive(Debug)]
pub(crate) struct Pipe {
    pub(crate) reader: PipeReader,
    pub(crate) writer: PipeWriter,
    /// Whether the connection that carries the pipe uses TLS.
    pub(crate) is_tls: bool,
}

/// The WebSocket's end of a pipe.
#[derive(Debug)]
pub(crate) struct FarEnd {
    pub(crate) from_client: Sender<Bytes>,
    pub(crate) to_client: Receiver<Bytes>,
}

impl Pipe {
    pub(crate) fn new(is_tls: bool) -> (Self, FarEnd) {
        let (from_client, chunks) = channel(1);
        let (outgoing, to_client) = channel(OUTGOING_CHUNKS);
        let reader = PipeReader { chunks, unread: Bytes::new() };
        let chunks = Mutex::new(Some(outgoing));
        let writer = PipeWriter {
            chunks,
            chunk_bytes: CHUNK_BYTES,
            certified: None,
            is_websocket: false,
            has_http_credentials: false,
        };
        (Self { reader, writer, is_tls }, FarEnd { from_client, to_client })
    }

    /// Creates the pipe for a client of another node.
    pub(crate) fn forwarded(origin: Origin) -> (Self, Tunnel) {
        let (mut pipe, FarEnd { from_client, to_client }) = Self::new(origin.is_tls);
        (pipe.writer.chunk_bytes, pipe.writer.certified) =
            (FORWARDED_CHUNK_BYTES, origin.certified);
        (pipe, Tunnel { requests: from_client, responses: to_client })
    }
}

#[derive(Debug)]
pub(crate) struct PipeReader {
    chunks: Receiver<Bytes>,
    unread: Bytes,
}

impl PipeReader {
    /// Reads like a socket: no bytes mean the end of the stream.
    pub(crate) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(chunk) = ready!(self.chunks.poll_recv(context)) else { break };
            self.unread = chunk;
        }
        buffer.put_slice(&self.unread.split_to(self.unread.len().min(buffer.remaining())));
        if self.unread.is_empty() {
            // An empty slice would keep the whole chunk allocated.
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

#[derive(Debug)]
pub(crate) struct PipeWriter {
    /// `None` after the shutdown.
    chunks: Mutex<Option<Sender<Bytes>>>,
    chunk_bytes: usize,
    /// The name in the certificate that the client has shown to another node.
    pub(crate) certified: Option<String>,
    pub(crate) is_websocket: bool,
    /// Whether the upgrade request had credentials. Nothing has verified them.
    pub(crate) has_http_credentials: bool,
}

impl PipeWriter {
    fn sender(&self) -> io::Result<Sender<Bytes>> {
        self.chunks.lock().clone().ok_or_else(|| ErrorKind::BrokenPipe.into())
    }

    /// Writes as much as fits in one chunk, without waiting.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.chunk_bytes);
        match self.sender()?.try_reserve() {
            Ok(slot) => slot.send(Bytes::copy_from_slice(&bytes[..count])),
            Err(TrySendError::Full(())) => return Err(ErrorKind::WouldBlock.into()),
            Err(TrySendError::Closed(())) => return Err(ErrorKind::BrokenPipe.into()),
        }
        Ok(count)
    }

    /// Waits until a write may succeed.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.sender()?.reserve().await.map(drop).map_err(|_| ErrorKind::BrokenPipe.into())
    }

    /// Ends the stream after the bytes that have been written.
    pub(crate) fn shutdown(&self) {
        self.chunks.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test]
    async fn a_full_pipe_blocks_its_writer_until_the_client_reads() {
        let (pipe, mut far) = Pipe::new(false);
        for _ in 0..OUTGOING_CHUNKS {
            assert_eq!(pipe.writer.try_write(&vec![7; CHUNK_BYTES + 1]).unwrap(), CHUNK_BYTES);
        }
        assert_eq!(pipe.writer.try_write(b"x").unwrap_err().kind(), ErrorKind::WouldBlock);
        far.to_client.recv().await.unwrap();
        pipe.writer.writable().await.unwrap();
        assert_eq!(pipe.writer.try_write(b"last").unwrap(), 4);
        pipe.writer.shutdown();
        let mut last = Bytes::new();
        while let Some(chunk) = far.to_client.recv().await {
            last = chunk;
        }
        assert_eq!(last, "last");
    }

    #[tokio::test]
    async fn an_empty_chunk_is_not_the_end_of_the_stream() {
        let (mut pipe, far) = Pipe::new(false);
        tokio::spawn(async move {
            for chunk in ["abc", "", "d"] {
                far.from_client.send(Bytes::from(chunk)).await.unwrap();
            }
        });
        for expected in ["ab", "c", "d", ""] {
            let mut bytes = [0; 2];
            let mut buffer = ReadBuf::new(&mut bytes);
            poll_fn(|context| pipe.reader.poll_read(context, &mut buffer)).await.unwrap();
            assert_eq!(buffer.filled(), expected.as_bytes());
        }
    }
}
