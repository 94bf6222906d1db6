//! Closes a connection so that the client can still read the error.
//!
//! If a socket is closed with unread input, the kernel sends a reset. A client that is still
//! writing a large message then sees a broken pipe instead of the error. So the broker ends its own
//! side first, and discards the input until the client closes or pauses.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::clock;
use crate::net::log::End;
use crate::net::socket::{Reader, Writer};

/// The longest time for which input is discarded.
const DISCARD_MAX: Duration = Duration::from_secs(2);
/// A pause after which the client counts as having finished.
const QUIET: Duration = Duration::from_millis(250);
/// When the broker stops, a client that sends nothing for this long counts as idle.
const IDLE: Duration = Duration::from_millis(20);
/// How long an HTTP connection stays open while its client neither reads nor sends.
const BLOCKED_WRITE_MAX: Duration = Duration::from_mins(1);

/// Discards input until its end, a pause or the deadline.
#[derive(Debug)]
struct Discard {
    quiet: Pin<Box<Sleep>>,
    deadline: Instant,
}

impl Discard {
    /// `first` is the longest wait for the first input.
    fn new(first: Duration) -> Self {
        Self { quiet: Box::pin(sleep(first)), deadline: clock::ahead(DISCARD_MAX) }
    }

    fn poll(
        &mut self,
        context: &mut Context<'_>,
        mut read: impl FnMut(&mut Context<'_>, &mut ReadBuf<'_>) -> Poll<io::Result<()>>,
    ) -> Poll<()> {
        let mut bytes = [0; 16 << 10];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            match read(context, &mut buffer) {
                Poll::Pending => return self.quiet.as_mut().poll(context),
                Poll::Ready(Ok(()))
                    if !buffer.filled().is_empty() && clock::now() < self.deadline =>
                {
                    self.quiet.as_mut().reset(clock::ahead(QUIET).min(self.deadline));
                }
                Poll::Ready(_) => return Poll::Ready(()),
            }
        }
    }
}

/// Closes a connection. After an error, this first discards what the client still sends.
pub(crate) async fn close(reader: &mut Reader, writer: &Writer, end: End) {
    if let End::Refused(refusal) = end {
        writer.shutdown();
        let mut discard = Discard::new(if refusal.is_shutdown() { IDLE } else { QUIET });
        poll_fn(|context| {
            discard.poll(context, |context, buffer| reader.poll_read(context, buffer))
        })
        .await;
    } else {
        writer.close();
    }
}

/// A stream whose shutdown also discards the remaining input, for the HTTP server. That server has
/// no write timeout of its own, so this adds one.
#[derive(Debug)]
pub(crate) struct Lingering<S> {
    stream: S,
    discard: Option<Discard>,
    /// The deadline of a write that is waiting.
    blocked: Option<Pin<Box<Sleep>>>,
}

impl<S> Lingering<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, discard: None, blocked: None }
    }

    /// Returns the result of a write, or an error if it has been waiting for too long.
    fn limit(
        &mut self,
        written: Poll<io::Result<usize>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.blocked = None;
            return written;
        }
        let timer = self.blocked.get_or_insert_with(|| Box::pin(sleep(BLOCKED_WRITE_MAX)));
        timer.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        // A consumer on a WebSocket can ack for a long time without reading.
        if let Some(timer) = self.blocked.as_mut().filter(|_| buffer.filled().len() > before) {
            timer.as_mut().reset(clock::ahead(BLOCKED_WRITE_MAX));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.limit(written, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.limit(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, discard, .. } = self.get_mut();
        if discard.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
        }
        let read = |context: &mut Context<'_>, buffer: &mut ReadBuf<'_>| {
            Pin::new(&mut *stream).poll_read(context, buffer)
        };
        discard.get_or_insert_with(|| Discard::new(QUIET)).poll(context, read).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn a_write_fails_only_when_the_client_has_stopped_reading() {
        let (near, mut far) = tokio::io::duplex(1);
        let mut near = Lingering::new(near);
        assert!(near.write_all(b"ab").now_or_never().is_none());
        far.read_u8().await.unwrap();
        near.write_all(b"b").await.unwrap();
        assert!(near.blocked.is_none(), "progress ends the wait");
        assert!(near.write_all(b"c").now_or_never().is_none());
        near.blocked.as_mut().unwrap().as_mut().reset(clock::now());
        far.write_u8(0).await.unwrap();
        near.read_u8().await.unwrap();
        assert!(near.blocked.as_ref().unwrap().deadline() > clock::now(), "input extends the wait");
        near.blocked.as_mut().unwrap().as_mut().reset(clock::now());
        assert_eq!(near.write_all(b"c").await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
