//! A low-level AMQP client that sends whatever a test specifies, including invalid frames.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use courant_wire::amqp::method::{self, Arguments, id};
use courant_wire::amqp::{
    Basic, ContentHeader, FrameKind, GREETING, Method, MethodId, Read, TableWriter, frame,
};

/// How long an answer may take.
const WITHIN: Duration = Duration::from_secs(30);
/// Largest frame that is agreed.
const FRAME_MAX: u32 = 131_072;

/// A connection.
#[derive(Debug)]
pub struct Amqp {
    stream: TcpStream,
    read: Vec<u8>,
}

/// A method that came, with what stands behind its numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// The channel.
    pub channel: u16,
    /// Which method.
    pub id: MethodId,
    /// Its arguments, as they came.
    pub arguments: Vec<u8>,
    /// The header of the message that follows it, if one does, and its body.
    pub content: Option<(Vec<u8>, Vec<u8>)>,
}

impl Said {
    /// The reply code of a `close`, or of a `return`.
    pub fn code(&self) -> u16 {
        self.arguments.first_chunk().copied().map_or(0, u16::from_be_bytes)
    }

    /// The text behind it.
    pub fn text(&self) -> String {
        let length = self.arguments.get(2).copied().map_or(0, usize::from);
        let text = self.arguments.get(3..3 + length).unwrap_or_default();
        String::from_utf8_lossy(text).into_owned()
    }

    /// The delivery tag of `deliver` to a consumer called `c`, of `get-ok`, and of confirms.
    pub fn tag(&self) -> u64 {
        let at = if self.id == id::DELIVER { 2 } else { 0 };
        let bytes = self.arguments.get(at..).and_then(<[u8]>::first_chunk);
        bytes.copied().map_or(0, u64::from_be_bytes)
    }

    /// What the publisher said of the message.
    pub fn basic(&self) -> Basic<'_> {
        let header = self.content.as_ref().and_then(|(it, _)| ContentHeader::read(it).ok());
        header.expect("a message").basic
    }

    /// The message's body as text.
    pub fn body(&self) -> String {
        let body = self.content.as_ref().map(|(_, body)| &body[..]);
        String::from_utf8_lossy(body.unwrap_or_default()).into_owned()
    }
}

impl Amqp {
    /// Connects and says nothing.
    pub fn raw(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).context("the AMQP door")?;
        stream.set_read_timeout(Some(WITHIN))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, read: Vec::new() })
    }

    /// Opens a connection to `/` as `guest`, and channel 1.
    pub fn open(address: SocketAddr) -> Result<Self> {
        Self::raw(address)?.open_as("guest", "guest")
    }

    /// Logs in on this connection, and opens `/` and channel 1.
    pub fn open_as(self, user: &str, password: &str) -> Result<Self> {
        let mut client = self;
        client.greet_as(user, password)?;
        client.call(0, MethodId(10, 40), |it| it.short(b"/").short(b"").u8(0))?;
        client.call(1, MethodId(20, 10), |it| it.short(b""))?;
        Ok(client)
    }

    /// Logs in and agrees on frames, without heartbeats.
    pub fn greet(&mut self) -> Result<()> {
        self.greet_as("guest", "guest")
    }

    fn greet_as(&mut self, user: &str, password: &str) -> Result<()> {
        self.send(&GREETING)?;
        self.expect(id::START)?;
        self.say(0, MethodId(10, 11), |it| {
            it.table(|table| {
                table.table("capabilities", |table| {
                    for name in [
                        "consumer_cancel_notify",
                        "connection.blocked",
                        "authentication_failure_close",
                    ] {
                        table.add(name, courant_wire::amqp::Field::Bool(true));
                    }
                });
            })
            .short(b"PLAIN")
            .long(format!("\0{user}\0{password}").as_bytes())
            .short(b"en_US")
        })?;
        self.expect(id::TUNE)?;
        self.say(0, MethodId(10, 31), |it| it.u16(2047).u32(FRAME_MAX).u16(0))
    }

    /// Limits how long a read waits.
    pub fn set_timeout(&self, timeout: Duration) -> Result<()> {
        Ok(self.stream.set_read_timeout(Some(timeout))?)
    }

    /// Sends bytes.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.write_all(bytes)?)
    }

    /// Sends a method.
    pub fn say(
        &mut self,
        channel: u16,
        id: MethodId,
        fill: impl for<'o> FnOnce(Arguments<'o>) -> Arguments<'o>,
    ) -> Result<()> {
        let mut out = Vec::new();
        method::write(&mut out, channel, id, fill);
        self.send(&out)
    }

    /// Sends a method and gives what comes next.
    pub fn call(
        &mut self,
        channel: u16,
        id: MethodId,
        fill: impl for<'o> FnOnce(Arguments<'o>) -> Arguments<'o>,
    ) -> Result<Said> {
        self.say(channel, id, fill)?;
        self.hear()
    }

    /// Declares a queue on channel 1, with these bits (2 durable, 4 exclusive, 8 auto-delete).
    pub fn declare(
        &mut self,
        name: &str,
        bits: u8,
        arguments: impl FnOnce(&mut TableWriter<'_>),
    ) -> Result<Said> {
        self.call(1, MethodId(50, 10), |it| {
            it.u16(0).short(name.as_bytes()).u8(bits).table(arguments)
        })
    }

    /// Publishes on channel 1.
    pub fn publish(&mut self, to: (&str, &str), basic: Basic<'_>, body: &[u8]) -> Result<()> {
        let mut out = Vec::new();
        let (exchange, key) = to;
        method::write(&mut out, 1, id::PUBLISH, |it| {
            it.u16(0).short(exchange.as_bytes()).short(key.as_bytes()).u8(0)
        });
        ContentHeader { body_size: body.len() as u64, basic }.write(&mut out, 1);
        frame::write_body(&mut out, 1, body, 131_072);
        self.send(&out)
    }

    /// Fetches a message on channel 1, to be acknowledged; `None` if there is none.
    pub fn get(&mut self, queue: &str) -> Result<Option<Said>> {
        let got = self.call(1, MethodId(60, 70), |it| it.u16(0).short(queue.as_bytes()).u8(0))?;
        Ok((got.id == id::GET_OK).then_some(got))
    }

    /// Waits for a method, which has to be that one.
    pub fn expect(&mut self, id: MethodId) -> Result<Said> {
        let said = self.hear()?;
        ensure!(said.id == id, "{} instead of {id}: {}", said.id, said.text());
        Ok(said)
    }

    /// The next method, and the message behind it if it has one.
    pub fn hear(&mut self) -> Result<Said> {
        let (channel, payload) = self.frame(FrameKind::Method)?;
        let id = Method::id(&payload);
        let arguments = payload.get(4..).unwrap_or_default().to_vec();
        let content = if [id::DELIVER, id::GET_OK, id::RETURN].contains(&id) {
            let (_, header) = self.frame(FrameKind::Header)?;
            let size = usize::try_from(ContentHeader::read(&header)?.body_size)?;
            let mut body = Vec::new();
            while body.len() < size {
                body.extend(self.frame(FrameKind::Body)?.1);
            }
            Some((header, body))
        } else {
            None
        };
        Ok(Said { channel, id, arguments, content })
    }

    fn frame(&mut self, kind: FrameKind) -> Result<(u16, Vec<u8>)> {
        loop {
            match frame::read(&self.read, usize::MAX) {
                Read::Refused(error) => return Err(error.into()),
                Read::Frame(frame) => {
                    let found = (frame.kind, frame.channel, frame.payload.to_vec());
                    let size = frame.size();
                    self.read.drain(..size);
                    if found.0 == FrameKind::Heartbeat {
                        continue;
                    }
                    ensure!(found.0 == kind, "{:?} instead of {kind:?}", found.0);
                    return Ok((found.1, found.2));
                }
                Read::Incomplete(_) => {
                    let mut part = [0; 8192];
                    match self.stream.read(&mut part)? {
                        0 => bail!("the broker closed the connection"),
                        count => self.read.extend_from_slice(&part[..count]),
                    }
                }
            }
        }
    }

    /// Reads to the end. Returns true if the broker closed its end.
    pub fn is_closed(&mut self) -> bool {
        let mut rest = Vec::new();
        self.stream.read_to_end(&mut rest).is_ok()
    }
}
