//! Detects a connection pooler.
//!
//! At login, PostgreSQL sends the ID of its process as part of the key that cancels a query. A
//! pooler has to route such requests itself, so it sends a key of its own. The client library keeps
//! the key private, so this file has it write a cancel request into a buffer.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_postgres::{Client, Error};

/// Returns true if the client has its own server process.
pub(super) async fn is_absent(client: &Client) -> Result<bool, Error> {
    let mut request = Vec::new();
    client.cancel_token().cancel_query_raw(Recorder(&mut request), Plaintext).await?;
    let rows = client.query_typed("SELECT pg_backend_pid()", &[]).await?;
    let id = rows.first().and_then(|row| row.try_get::<_, i32>(0).ok());
    // The request ends with the process ID and a secret of 4 bytes.
    Ok(id.is_some_and(|id| request.rchunks(4).nth(1) == Some(&id.to_be_bytes()[..])))
}

/// A stream that agrees to use TLS, and keeps the bytes that are written to it.
struct Recorder<'a>(&'a mut Vec<u8>);

impl AsyncRead for Recorder<'_> {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Polled<()> {
        to.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

type Polled<T> = Poll<io::Result<T>>;

impl AsyncWrite for Recorder<'_> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Polled<usize> {
        Poll::Ready(io::Write::write(&mut *self.0, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Polled<()> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Polled<()> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

/// A handshake that leaves the stream as it is.
struct Plaintext;

impl<'a> TlsConnect<Recorder<'a>> for Plaintext {
    type Stream = Recorder<'a>;
    type Error = io::Error;
    type Future = Ready<io::Result<Recorder<'a>>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}
