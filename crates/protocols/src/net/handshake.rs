//! The first step of every connection: detects TLS and performs its handshake, within a deadline.

use crate::net::acceptor::Port;
use crate::net::log::Stranger;
use crate::net::proxy;
use crate::net::socket::{self, Reader, Stream, Writer};
use courant::{Refusal, Refused};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The first byte of a client that wants TLS: a record of its handshake. No command begins so.
pub(crate) const TLS_FIRST_BYTE: u8 = 0x16;

/// A connection whose client has logged in, with the handler of its protocol.
pub(crate) struct Connected<H> {
    pub(crate) handler: H,
    pub(crate) reader: Reader,
    pub(crate) writer: Arc<Writer>,
}

/// Waits no longer than that, nor for a door that lets nobody in any more.
pub(crate) async fn within<T>(
    deadline: Instant,
    door: &Port,
    what: impl Future<Output = T>,
) -> Result<T, Refusal> {
    tokio::select! {
        biased;
        done = timeout_at(deadline, what) => done.map_err(|_| Refusal::HandshakeTimeout),
        () = door.stopped() => Err(Refusal::Closing),
    }
}

/// A client that is refused before anything is read from it.
#[derive(Debug)]
pub(crate) struct Insecure {
    pub(crate) writer: Writer,
    /// What it would say first.
    pub(crate) first: Option<u8>,
    pub(crate) refused: Refused,
}

/// Finds out whether a client wants TLS, and shakes hands if so. Nothing is said to one that went
/// away. A rejection is logged here.
pub(crate) async fn secure(
    stream: Stream,
    source: std::net::IpAddr,
    deadline: Instant,
    door: &Port,
) -> Result<(Reader, Writer), Option<Insecure>> {
    let stranger = || Stranger { source, user: None, client_id: None };
    let reject = |writer, first, refused: Refused| {
        door.log.refused(stranger(), refused.refusal);
        Some(Insecure { writer, first, refused })
    };
    let (mut reader, writer) = match stream {
        Stream::Tcp(stream) => stream.into_split(),
        Stream::Secured(halves) => return Ok(*halves),
        Stream::Pipe(pipe) => {
            let writer = Writer::Pipe(pipe.writer);
            if !pipe.is_tls && door.tls().1 {
                return Err(reject(writer, None, Refusal::TlsRequired.into()));
            }
            return Ok((Reader::Pipe(Box::new(pipe.reader)), writer));
        }
    };
    let mut peeked = [0];
    let first = match within(deadline, door, reader.peek(&mut peeked)).await {
        Ok(Ok(1..)) => peeked[0],
        Ok(_) => return Err(None),
        Err(refusal) => return Err(reject(Writer::Plain(writer), None, refusal.into())),
    };
    // These are the first bytes of the two versions of a PROXY header.
    if matches!(first, b'P' | b'\r')
        && within(deadline, door, proxy::has_header(reader.as_ref())).await == Ok(true)
    {
        door.log.refused_because(stranger(), Refusal::NotAllowed, Some(proxy::UNTRUSTED));
        return Err(None);
    }
    let (certificate, is_required) = door.tls();
    let is_required = is_required || door.is_tls_only(reader.as_ref());
    let refused = match (first, certificate) {
        (TLS_FIRST_BYTE, Some(certificate)) => {
            // Without the box, plain connections would also allocate and copy this large future.
            let shaken = Box::pin(socket::accept(reader, writer, &certificate));
            return match within(deadline, door, shaken).await {
                Ok(Ok(halves)) => Ok(halves),
                Ok(Err(error)) => {
                    door.log.tls_failed(source, &error);
                    Err(None)
                }
                Err(_) => Err(None),
            };
        }
        (TLS_FIRST_BYTE, None) => {
            let text = "the broker has no TLS certificate. Configure one, or connect without TLS";
            Refused::new(Refusal::NotSupported, text)
        }
        _ if is_required => Refusal::TlsRequired.into(),
        _ => return Ok((Reader::Plain(reader), Writer::Plain(writer))),
    };
    Err(reject(Writer::Plain(writer), Some(first), refused))
}
