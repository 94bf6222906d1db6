//! The read and write halves of a connection: plain TCP, TLS or a WebSocket.
//!
//! Reads and writes run concurrently on different threads. Plaintext halves share only the socket.
//! TLS halves share their state under a lock, which is held while bytes are encrypted, decrypted or
//! passed to the socket, but never while waiting.
//!
//! At most [`ENCRYPTED_BYTES_MAX`] plus one TLS record of encrypted data waits for the socket.
//! Nothing more is encrypted until that has been sent.

use crate::net::pipe::{Pipe, PipeReader, PipeWriter};
use crate::net::tls::{Certificate, name_in};
use courant::access::ListenerKind;
use parking_lot::Mutex;
use rustls::{Connection, ServerConnection};
use socket2::SockRef;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::Shutdown;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// Bytes that are encrypted at a time.
const ENCRYPTED_BYTES_MAX: usize = 32 * 1024;

/// A connection as a listener or a WebSocket route passes it to a protocol.
#[derive(Debug)]
pub(crate) enum Stream {
    /// Plaintext or TLS, which the first byte decides.
    Tcp(TcpStream),
    /// The binary messages of a WebSocket, or a connection that another node has forwarded.
    Pipe(Box<Pipe>),
    /// A connection whose TLS handshake, if it has one, ran while it waited for a leader.
    Secured(Box<(Reader, Writer)>),
}

/// The receiving end.
#[derive(Debug)]
pub(crate) enum Reader {
    /// Bytes as they are.
    Plain(OwnedReadHalf),
    /// Bytes that are decrypted.
    Tls(OwnedReadHalf, Arc<TlsConnection>),
    /// Bytes from a WebSocket.
    Pipe(Box<PipeReader>),
}

/// The sending end.
#[derive(Debug)]
pub(crate) enum Writer {
    /// Bytes as they are.
    Plain(OwnedWriteHalf),
    /// Bytes that are encrypted.
    Tls(Arc<TlsConnection>),
    /// Bytes for a WebSocket.
    Pipe(PipeWriter),
}

/// What the two ends of a connection behind TLS share.
#[derive(Debug)]
pub(crate) struct TlsConnection {
    half: OwnedWriteHalf,
    connection: Mutex<Connection>,
}

/// The socket, for the side of TLS that reads; registers the task where there is nothing.
struct Incoming<'a, 'b>(&'a mut OwnedReadHalf, &'a mut Context<'b>);

impl Read for Incoming<'_, '_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(bytes);
        match Pin::new(&mut *self.0).poll_read(self.1, &mut buffer) {
            Poll::Ready(read) => read.map(|()| buffer.filled().len()),
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }
}

/// Writes to a socket even if it is not reported as writable, because that report comes late. The
/// first attempt keeps the readiness of the runtime up to date.
struct Outgoing<'a>(&'a OwnedWriteHalf);

impl Outgoing<'_> {
    fn for_retry(&self, error: io::Error) -> io::Result<SockRef<'_>> {
        (error.kind() == ErrorKind::WouldBlock).then(|| self.0.as_ref().into()).ok_or(error)
    }
}

impl Write for Outgoing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes).or_else(|it| self.for_retry(it)?.send(bytes))
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts).or_else(|it| self.for_retry(it)?.send_vectored(parts))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Does the TLS handshake as the server.
pub(crate) async fn accept(
    mut reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    certificate: &Certificate,
) -> io::Result<(Reader, Writer)> {
    let connection = ServerConnection::new(Arc::clone(&certificate.0)).map_err(io::Error::other)?;
    let connection = Mutex::new(Connection::Server(connection));
    let tls = Arc::new(TlsConnection { half: writer, connection });
    loop {
        loop {
            match tls.finish(&mut tls.connection.lock()) {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            tls.half.writable().await?;
        }
        if !tls.connection.lock().is_handshaking() {
            return Ok((Reader::Tls(reader, Arc::clone(&tls)), Writer::Tls(tls)));
        }
        let count = poll_fn(|context| {
            let read = tls.connection.lock().read_tls(&mut Incoming(&mut reader, context));
            match read {
                Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
                read => Poll::Ready(read),
            }
        });
        if count.await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        tls.decrypt(&mut tls.connection.lock())?;
    }
}

impl Reader {
    /// Reads what there is, as [`AsyncRead`] does; nothing is the end.
    pub(crate) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(half) => Pin::new(half).poll_read(context, buffer),
            Self::Tls(half, tls) => tls.poll_read(half, context, buffer),
            Self::Pipe(pipe) => pipe.poll_read(context, buffer),
        }
    }

    /// Waits until the peer has reset a socket, without reading from it. A pipe ends when a write
    /// fails instead.
    pub(crate) async fn reset(&self) {
        match self {
            Self::Plain(half) | Self::Tls(half, _) => drop(half.ready(Interest::ERROR).await),
            Self::Pipe(_) => std::future::pending().await,
        }
    }

    /// Reads into the spare capacity of `bytes`, and returns the number of bytes. TLS needs
    /// initialized memory, so only a plain socket can do without `scratch`.
    pub(crate) fn poll_append(
        &mut self,
        context: &mut Context<'_>,
        bytes: &mut Vec<u8>,
        scratch: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if let Self::Plain(half) = self {
            return pin!(half.read_buf(bytes)).poll(context);
        }
        let count_max = scratch.len().min(bytes.capacity() - bytes.len());
        let mut buffer = ReadBuf::new(&mut scratch[..count_max]);
        ready!(self.poll_read(context, &mut buffer))?;
        bytes.extend_from_slice(buffer.filled());
        Poll::Ready(Ok(buffer.filled().len()))
    }
}

impl Writer {
    /// Takes as much as goes without waiting. What is taken may still have to be sent: see
    /// [`Writer::try_finish`].
    #[inline]
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(half) => Outgoing(half).write(bytes),
            Self::Tls(tls) => tls.try_write(bytes),
            Self::Pipe(pipe) => pipe.try_write(bytes),
        }
    }

    /// Sends what was taken, as far as it goes without waiting.
    #[inline]
    pub(crate) fn try_finish(&self) -> io::Result<()> {
        match self {
            Self::Plain(_) | Self::Pipe(_) => Ok(()),
            Self::Tls(tls) => tls.finish(&mut tls.connection.lock()),
        }
    }

    /// Is ready when there may be room.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Plain(half) => half.writable().await,
            Self::Tls(tls) => tls.half.writable().await,
            Self::Pipe(pipe) => pipe.writable().await,
        }
    }

    /// Sends some bytes, if the client takes them.
    pub(crate) async fn send(&self, mut left: &[u8]) {
        while !left.is_empty() && self.writable().await.is_ok() {
            match self.try_write(left) {
                Ok(count) => left = &left[count..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
        while self.try_finish().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            if self.writable().await.is_err() {
                return;
            }
        }
    }

    /// Returns the listener whose anonymous user applies: the protocol's `own`, or that of HTTP.
    pub(crate) fn anonymous_listener(&self, own: ListenerKind) -> Option<ListenerKind> {
        match self {
            Self::Pipe(pipe) if pipe.has_http_credentials => None,
            Self::Pipe(pipe) if pipe.is_websocket => Some(ListenerKind::Http),
            _ => Some(own),
        }
    }

    /// The name in the certificate that the client has shown.
    pub(crate) fn certified(&self) -> Option<String> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(tls) => tls.connection.lock().peer_certificates()?.first().and_then(name_in),
            Self::Pipe(pipe) => pipe.certified.clone(),
        }
    }

    /// Sends `close_notify`, as far as it goes without waiting.
    pub(crate) fn close(&self) {
        if let Self::Tls(tls) = self {
            let mut connection = tls.connection.lock();
            connection.send_close_notify();
            let _ = tls.finish(&mut connection);
        }
    }

    /// As [`Writer::close`], and ends the stream for the client now, while we can still read.
    pub(crate) fn shutdown(&self) {
        self.close();
        let half = match self {
            Self::Plain(half) => half,
            Self::Tls(tls) => &tls.half,
            Self::Pipe(pipe) => return pipe.shutdown(),
        };
        // It fails only where the client is gone already.
        let _ = SockRef::from(half.as_ref()).shutdown(Shutdown::Write);
    }
}

impl TlsConnection {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut connection = self.connection.lock();
        self.finish(&mut connection)?;
        let part = &bytes[..bytes.len().min(ENCRYPTED_BYTES_MAX)];
        let count = connection.writer().write(part)?;
        match self.finish(&mut connection) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(count),
        }
    }

    /// Gives the socket what is encrypted.
    fn finish(&self, connection: &mut Connection) -> io::Result<()> {
        while connection.wants_write() {
            match connection.write_tls(&mut Outgoing(&self.half)) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Decrypts what came. A client that violates the protocol gets an alert, and an error ends it.
    fn decrypt(&self, connection: &mut Connection) -> io::Result<()> {
        let opened = connection.process_new_packets();
        let sent = self.finish(connection);
        opened.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        match sent {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }

    fn poll_read(
        &self,
        half: &mut OwnedReadHalf,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut connection = self.connection.lock();
        let before = buffer.filled().len();
        loop {
            // It is zeroed by whoever owns it: this costs nothing.
            match connection.reader().read(buffer.initialize_unfilled()) {
                // `close_notify`.
                Ok(0) => return Poll::Ready(Ok(())),
                Ok(count) => buffer.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Closed without `close_notify`; a client may do that.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
            if buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            let has_some = buffer.filled().len() > before;
            match connection.read_tls(&mut Incoming(&mut *half, context)) {
                Ok(0) => return Poll::Ready(Ok(())),
                Ok(_) => self.decrypt(&mut connection)?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return if has_some { Poll::Ready(Ok(())) } else { Poll::Pending };
                }
                Err(_) if has_some => return Poll::Ready(Ok(())),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}
