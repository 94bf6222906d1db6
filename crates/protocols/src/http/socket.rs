//! Reads and writes the frames of a WebSocket (RFC 6455).
//!
//! tungstenite's own socket allocates a whole frame when its header arrives, and keeps buffers as
//! large as its largest message. This one reads in pieces, so that the caller can reserve memory.

use crate::net::write_buffer;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::{FromRequestParts, WebSocketUpgrade};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use courant::tasks;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::io::Cursor;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// The size of each socket's read buffer.
const READ_BYTES: usize = 4 << 10;
/// The most bytes of one piece. It is a multiple of the mask's length.
const PIECE_BYTES: usize = 32 << 10;
/// The longest payload of a control frame.
const CONTROL_BYTES_MAX: usize = 125;
/// The most pings and pongs that wait for a client that does not read.
const CONTROLS_MAX: usize = 64;
/// How long a client may take to answer a Close frame.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// A valid request for a WebSocket.
pub(crate) struct Upgrade {
    checked: WebSocketUpgrade,
    stream: Option<OnUpgrade>,
    accept_key: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Upgrade {
    type Rejection = WebSocketUpgradeRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Self::Rejection> {
        let stream = parts.extensions.get::<OnUpgrade>().cloned();
        let checked = WebSocketUpgrade::from_request_parts(parts, state).await?;
        let key = parts.headers.get(header::SEC_WEBSOCKET_KEY).map(header::HeaderValue::as_bytes);
        Ok(Self { checked, stream, accept_key: derive_accept_key(key.unwrap_or_default()) })
    }
}

impl Upgrade {
    /// Returns the response, with one of the subprotocols, and serves the socket in a new task.
    pub(crate) fn accept<F: Future<Output = ()> + Send>(
        self,
        protocols: &[String],
        serve: impl FnOnce(Socket) -> F + Send + 'static,
    ) -> Response {
        let Self { checked, stream, accept_key } = self;
        tasks::spawn(async move {
            let (read, write) = tokio::io::split(TokioIo::new(stream?.await.ok()?));
            let (controls, due) = mpsc::channel(CONTROLS_MAX);
            let half = BufReader::with_capacity(READ_BYTES, read);
            let reader =
                Reader { half, controls, frame: FrameHeader::default(), left: 0, is_text: None };
            let writer = Writer { half: write, due, out: Vec::new(), sent: 0 };
            serve(Socket { reader, writer }).await;
            Some(())
        });
        let protocol = checked.protocols(protocols.to_vec()).selected_protocol().cloned();
        let protocol = protocol.map(|it| [(header::SEC_WEBSOCKET_PROTOCOL, it)]);
        let headers = [
            (header::CONNECTION, "upgrade"),
            (header::UPGRADE, "websocket"),
            (header::SEC_WEBSOCKET_ACCEPT, accept_key.as_str()),
        ];
        (StatusCode::SWITCHING_PROTOCOLS, headers, protocol, ()).into_response()
    }
}

/// The two directions of a socket.
pub(crate) struct Socket {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

impl Socket {
    /// Sends a Close frame, and waits for the client's.
    pub(crate) async fn close(mut self, code: u16, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(CONTROL_BYTES_MAX - 2)];
        let close = OpCode::Control(Control::Close);
        self.writer.put(close, &[&code.to_be_bytes()[..], reason.as_bytes()].concat());
        let closed = async {
            self.writer.flush().await?;
            while self.reader.frame.opcode != close || self.reader.frame.mask.is_none() {
                self.reader.read(&mut Vec::new()).await?;
            }
            self.writer.half.shutdown().await.ok()
        };
        let _ = tokio::time::timeout(CLOSE_WITHIN, closed).await;
    }
}

/// The result of one read.
pub(crate) enum Piece {
    /// A part of a message.
    Data {
        is_text: bool,
        is_last: bool,
    },
    /// A ping, which the writer answers, or a pong.
    Control,
    Close,
}

pub(crate) struct Reader {
    half: BufReader<ReadHalf<TokioIo<Upgraded>>>,
    controls: mpsc::Sender<(Control, Vec<u8>)>,
    /// The current frame, which has no mask before the first read, and its unread bytes.
    frame: FrameHeader,
    left: usize,
    /// The type of the message that has begun.
    is_text: Option<bool>,
}

impl Reader {
    /// Returns a function that pings the client.
    pub(crate) fn pinger(&self) -> impl Fn() + use<> {
        let controls = self.controls.clone();
        move || drop(controls.try_send((Control::Ping, Vec::new())))
    }

    /// Reads a piece, and appends its data. Returns `None` if the client is lost or has violated
    /// the protocol. Dropping the future can lose a part of a frame.
    pub(crate) async fn read(&mut self, into: &mut Vec<u8>) -> Option<Piece> {
        if self.left == 0 {
            self.read_header().await?;
        }
        let (start, count, mask) = (into.len(), self.left.min(PIECE_BYTES), self.frame.mask?);
        into.resize(start + count, 0);
        self.half.read_exact(&mut into[start..]).await.ok()?;
        self.left -= count;
        let (words, rest) = into[start..].as_chunks_mut::<4>();
        for word in words {
            *word = (u32::from_le_bytes(*word) ^ u32::from_le_bytes(mask)).to_le_bytes();
        }
        rest.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        if let OpCode::Control(control) = self.frame.opcode {
            let payload = into.split_off(start);
            if control == Control::Ping {
                let _ = self.controls.try_send((Control::Pong, payload));
            }
            return Some(if control == Control::Close { Piece::Close } else { Piece::Control });
        }
        let (is_text, is_last) = (self.is_text?, self.left == 0 && self.frame.is_final);
        self.is_text.take_if(|_| is_last);
        Some(Piece::Data { is_text, is_last })
    }

    async fn read_header(&mut self) -> Option<()> {
        let mut bytes = [0; 14];
        self.half.read_exact(&mut bytes[..2]).await.ok()?;
        // A client must mask its frames, and no extension is negotiated.
        let end = match (bytes[0] & 0x70, bytes[1]) {
            (1.., _) | (_, ..0x80) => return None,
            (_, 0xfe) => 8,
            (_, 0xff) => 14,
            _ => 6,
        };
        self.half.read_exact(&mut bytes[2..end]).await.ok()?;
        let (frame, length) = FrameHeader::parse(&mut Cursor::new(&bytes[..end])).ok()??;
        (self.frame, self.left) = (frame, usize::try_from(length).ok()?);
        let is_valid = match self.frame.opcode {
            OpCode::Control(_) => self.frame.is_final && self.left <= CONTROL_BYTES_MAX,
            OpCode::Data(Data::Continue) => self.is_text.is_some(),
            OpCode::Data(data) => self.is_text.replace(data == Data::Text).is_none(),
        };
        is_valid.then_some(())
    }
}

pub(crate) struct Writer {
    half: WriteHalf<TokioIo<Upgraded>>,
    /// The pings and pongs to send.
    due: mpsc::Receiver<(Control, Vec<u8>)>,
    out: Vec<u8>,
    /// The bytes of `out` that have been written.
    sent: usize,
}

impl Writer {
    pub(crate) fn text(&mut self, text: &str) {
        self.put(OpCode::Data(Data::Text), text.as_bytes());
    }

    pub(crate) fn binary(&mut self, bytes: &[u8]) {
        self.put(OpCode::Data(Data::Binary), bytes);
    }

    fn put(&mut self, opcode: OpCode, payload: &[u8]) {
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        // Writing to a vector cannot fail.
        let _ = header.format(payload.len() as u64, &mut self.out);
        self.out.extend_from_slice(payload);
    }

    async fn flush(&mut self) -> Option<()> {
        while self.sent < self.out.len() {
            self.sent += self.half.write(&self.out[self.sent..]).await.ok().filter(|it| *it > 0)?;
        }
        write_buffer::clear(&mut self.out);
        self.sent = 0;
        self.half.flush().await.ok()
    }

    /// Writes the buffered messages, and then pings and pongs until `next` completes. Returns
    /// `None` if the client is lost.
    pub(crate) async fn flush_until<T>(&mut self, next: impl Future<Output = T>) -> Option<T> {
        let mut next = std::pin::pin!(next);
        loop {
            self.flush().await?;
            tokio::select! {
                biased;
                Some((kind, bytes)) = self.due.recv() => self.put(OpCode::Control(kind), &bytes),
                value = &mut next => return Some(value),
            }
        }
    }
}
