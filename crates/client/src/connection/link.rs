//! A single connection, with its handshake and its read and write buffers.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use courant_wire::binary::{DecodedReply, Reply, Retry, decode_reply, reply_bytes, request};
use courant_wire::{Limits, text};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connection::transport::Transport;
use crate::error::{BAD_JSON, ConnectError, Lost, Refusal};
use crate::limits::{COPIED_BYTES_MAX, LOGIN_WITHIN, OUT_BYTES_MAX, READ_BYTES};
use crate::options::Options;

/// A read buffer that grew beyond this size for a large frame is freed once it is empty.
const READ_KEPT_BYTES_MAX: usize = 16 * READ_BYTES;

const TOO_LARGE: Lost = Lost::Protocol("oversized frame");

/// The request number of CONNECT.
const CONNECT_REQ: u32 = 1;

/// A connection that the broker has accepted.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent features")]
pub(crate) struct Link {
    pub(crate) transport: Transport,
    pub(crate) input: BytesMut,
    /// The write buffer.
    pub(crate) out: Vec<u8>,
    /// The number of bytes of `out` that have been written.
    written: usize,
    write_timeout: Option<Duration>,
    /// When the socket must have accepted more data. It is set only while the socket is full.
    write_deadline: Option<Instant>,
    /// The index of the broker's address in the options.
    pub(crate) address: usize,
    /// The broker supports a nack whose delay yields to the queue's retry settings.
    pub(crate) has_fallback_delay: bool,
    /// The broker supports a reject that keeps the message.
    pub(crate) can_keep: bool,
    /// The broker supports the output flag of PUBLISH.
    pub(crate) supports_output: bool,
    /// The broker supports the worker flag of SUBSCRIBE.
    pub(crate) knows_workers: bool,
    /// The broker supports the details of a failure after its reason.
    pub(crate) supports_details: bool,
}

impl Link {
    /// Connects to the address with the given index, and authenticates.
    pub(crate) async fn open(options: &Options, index: usize) -> Result<Self, ConnectError> {
        let address = options.addresses().get(index).map_or("", String::as_str);
        let open = |is_legacy| async move {
            let transport = Transport::connect(options, address).await?;
            let login = timeout(LOGIN_WITHIN, Self::log_in(transport, options, is_legacy)).await;
            login.unwrap_or(Err(ConnectError::TimedOut))
        };
        let opened = match open(false).await {
            // An older broker rejects the fields that it does not know.
            Err(ConnectError::Refused(refusal)) if refusal.number == BAD_JSON => open(true).await,
            opened => opened,
        };
        match opened {
            Ok(link) => Ok(Self { address: index, ..link }),
            // A TLS error stays as it is, so that callers can downcast it.
            Err(ConnectError::Io(error)) if error.kind() != ErrorKind::InvalidData => {
                Err(io::Error::new(error.kind(), format!("{address}: {error}")).into())
            }
            Err(error) => Err(error),
        }
    }

    /// Authenticates on a connection that the broker with the given index has opened.
    pub(crate) async fn accepted(
        transport: Transport,
        options: &Options,
        index: usize,
    ) -> Result<Self, ConnectError> {
        let login = timeout(LOGIN_WITHIN, Self::log_in(transport, options, false)).await;
        Ok(Self { address: index, ..login.unwrap_or(Err(ConnectError::TimedOut))? })
    }

    async fn log_in(
        transport: Transport,
        options: &Options,
        is_legacy: bool,
    ) -> Result<Self, ConnectError> {
        let mut link = Self {
            transport,
            input: BytesMut::new(),
            out: Vec::new(),
            written: 0,
            write_timeout: None,
            write_deadline: None,
            address: 0,
            has_fallback_delay: false,
            can_keep: false,
            supports_output: false,
            knows_workers: false,
            supports_details: false,
        };
        request::connect(&mut link.out, CONNECT_REQ, &options.json(is_legacy).await?);
        loop {
            link.turn().await.map_err(|lost| match lost {
                Lost::Io(error) => ConnectError::Io(error),
                Lost::Closed => ConnectError::Io(ErrorKind::UnexpectedEof.into()),
                Lost::Refused(refusal) => ConnectError::Refused(refusal),
                Lost::Silent | Lost::Protocol(_) => ConnectError::Protocol,
            })?;
            if link.input.starts_with(b"E") {
                match refused_at_the_door(&link.input) {
                    Some(refusal) => return Err(ConnectError::Refused(refusal)),
                    None if link.input.len() < Limits::DEFAULT.reply_line_bytes_max => continue,
                    None => return Err(ConnectError::Protocol),
                }
            }
            let consumed = match decode_reply(&link.input, &Limits::DEFAULT) {
                DecodedReply::Incomplete { .. } => continue,
                DecodedReply::Reply {
                    reply: Reply::Ok { req: CONNECT_REQ, fields, .. },
                    consumed,
                } => {
                    link.has_fallback_delay = has_feature(fields.raw(), "fallback_delay");
                    link.can_keep = has_feature(fields.raw(), "keep");
                    link.supports_output = has_feature(fields.raw(), "output");
                    link.knows_workers = has_feature(fields.raw(), "worker");
                    link.supports_details = has_feature(fields.raw(), "details");
                    consumed
                }
                DecodedReply::Reply { reply: Reply::Refused(refused), .. } => {
                    return Err(ConnectError::Refused(Refusal::of(&refused)));
                }
                DecodedReply::Reply { .. } | DecodedReply::Malformed { .. } => {
                    return Err(ConnectError::Protocol);
                }
            };
            link.input.advance(consumed);
            link.write_timeout = options.timeouts.write;
            return Ok(link);
        }
    }

    /// Returns true if the write buffer has space for more frames.
    pub(crate) fn has_room(&self) -> bool {
        self.out.len() - self.written < OUT_BYTES_MAX
    }

    /// Writes pending data, waits until the socket is ready, and then reads and writes. This method
    /// is cancel safe.
    pub(crate) async fn turn(&mut self) -> Result<(), Lost> {
        self.write()?;
        let has_outgoing = !self.out.is_empty();
        let ready = self.transport.ready(has_outgoing);
        let ready = match self.write_deadline {
            None => ready.await?,
            Some(deadline) => timeout_at(deadline, ready).await.map_err(|_| {
                io::Error::new(ErrorKind::TimedOut, "timed out writing to the broker")
            })??,
        };
        if ready.is_readable() {
            self.read()?;
        }
        self.write()
    }

    /// Removes and returns the complete frames in the read buffer.
    pub(crate) fn take_frames(&mut self) -> Result<Bytes, Lost> {
        let mut end = 0;
        let next = |rest| reply_bytes(rest, &Limits::DEFAULT).map_err(|_| TOO_LARGE);
        while let Some(bytes) = next(self.input.get(end..).unwrap_or_default())? {
            end += bytes;
        }
        if end > COPIED_BYTES_MAX {
            return Ok(self.input.split_to(end).freeze());
        }
        let frames = Bytes::copy_from_slice(self.input.get(..end).unwrap_or_default());
        self.input.advance(end);
        Ok(frames)
    }

    /// Reads available data. One read is enough, because any remainder keeps the socket ready.
    fn read(&mut self) -> Result<(), Lost> {
        if self.input.is_empty() && self.input.capacity() > READ_KEPT_BYTES_MAX {
            self.input = BytesMut::new();
        }
        match self.transport.try_read(&mut self.input) {
            Ok(0) => Err(Lost::Closed),
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes as much as possible without blocking.
    fn write(&mut self) -> Result<(), Lost> {
        let before = self.written;
        loop {
            let left = self.out.get(self.written..).unwrap_or_default();
            match self.transport.try_write(left) {
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            }
            if self.written == self.out.len() {
                break;
            }
        }
        if self.written == self.out.len() {
            self.write_deadline = None;
        } else if self.written > before || self.write_deadline.is_none() {
            self.write_deadline = self.write_timeout.map(|timeout| Instant::now() + timeout);
        }
        if self.written == self.out.len() {
            self.out.clear();
            self.out.shrink_to(OUT_BYTES_MAX);
            self.written = 0;
        } else if self.written > OUT_BYTES_MAX {
            self.out.drain(..self.written);
            self.written = 0;
        }
        Ok(())
    }
}

/// Returns true if the `features` field of the response to CONNECT lists `name`.
fn has_feature(fields: &[u8], name: &str) -> bool {
    let fields = String::from_utf8_lossy(fields);
    let features = fields.split(' ').find_map(|field| field.strip_prefix("features:"));
    features.is_some_and(|features| features.split(',').any(|feature| feature == name))
}

/// Parses the text protocol error that a broker sends when it rejects a connection before detecting
/// its protocol. No binary frame starts with the same byte.
fn refused_at_the_door(input: &[u8]) -> Option<Refusal> {
    let text::DecodedReply::Reply { reply, .. } = text::decode_reply(input, &Limits::DEFAULT)
    else {
        return None;
    };
    let text::Reply::Err { number, name, sentence, .. } = reply else { return None };
    let words = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let number = u16::try_from(number).ok()?;
    Some(Refusal { number, name: words(name), sentence: words(sentence), retry: Retry::Later })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_is_full_says_so_in_text() {
        assert_eq!(refused_at_the_door(b"ERR 600 too-many"), None, "more is to come");
        let refusal = refused_at_the_door(b"ERR 600 too-many connections are\n");
        let refusal = refusal.map(|refusal| refusal.to_string());
        assert_eq!(refusal.as_deref(), Some("600 too-many: connections are"));
    }
}
