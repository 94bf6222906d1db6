//! An AMQP publisher and consumer with any number of channels, each on its own connection.
//!
//! A body starts with its number. A publisher's last message has the number [`END`] and the count
//! of its others, and is sent once they are all confirmed.

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use courant_wire::amqp::method::{self, Arguments, id};
use courant_wire::amqp::{
    ContentHeader, Frame, FrameKind, GREETING, Method, MethodId, Read, frame,
};

const BODY_BYTES: usize = 256;
const END: u64 = u64::MAX;
const FRAME_MAX: u32 = 131_072;
const BUFFER_BYTES: usize = 256 << 10;
const RESPONSE_WITHIN: Duration = Duration::from_secs(30);

/// A connection that has declared one durable queue.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    /// The exchange to which it publishes, with the queue's name as the key.
    exchange: &'static [u8],
    queue: String,
    channels: u16,
    input: Vec<u8>,
    /// The length of the incomplete frame at the start of `input`.
    kept: usize,
    output: Vec<u8>,
}

impl Connection {
    /// Opens a connection whose channels are in confirm mode.
    pub(super) fn publisher(address: SocketAddr, queue: &str, channels: u16) -> Result<Self> {
        let mut connection = Self::open(address, queue, channels)?;
        for channel in 1..=channels {
            connection.call(channel, MethodId(85, 10), id::CONFIRM_OK, |it| it.u8(0))?;
        }
        Ok(connection)
    }

    /// Binds the queue to a direct exchange, and publishes through that from now on.
    pub(super) fn use_exchange(&mut self) -> Result<()> {
        let (exchange, queue) = (b"amq.direct", self.queue.clone().into_bytes());
        self.exchange = exchange;
        self.call(1, MethodId(50, 20), MethodId(50, 21), |it| {
            it.u16(0).short(&queue).short(exchange).short(&queue).u8(0).table(|_| {})
        })
    }

    /// Opens a connection with a consumer on each channel. They share the prefetch equally.
    pub(super) fn consumer(
        address: SocketAddr,
        queue: &str,
        channels: u16,
        prefetch: u16,
    ) -> Result<Self> {
        let (mut connection, each) = (Self::open(address, queue, channels)?, prefetch / channels);
        for channel in 1..=channels {
            connection
                .call(channel, MethodId(60, 10), id::QOS_OK, |it| it.u32(0).u16(each).u8(0))?;
            connection.call(channel, MethodId(60, 20), id::CONSUME_OK, |it| {
                it.u16(0).short(queue.as_bytes()).short(b"c").u8(0).table(|_| {})
            })?;
        }
        Ok(connection)
    }

    fn open(address: SocketAddr, queue: &str, channels: u16) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_WITHIN))?;
        stream.set_write_timeout(Some(RESPONSE_WITHIN))?;
        let (queue, input) = (queue.to_owned(), vec![0; BUFFER_BYTES]);
        let output = GREETING.to_vec();
        let mut this =
            Self { stream, exchange: b"", queue: queue.clone(), channels, input, kept: 0, output };
        this.expect(id::START)?;
        this.call(0, MethodId(10, 11), id::TUNE, |it| {
            it.table(|_| {}).short(b"PLAIN").long(b"\0guest\0guest").short(b"en_US")
        })?;
        method::write(&mut this.output, 0, MethodId(10, 31), |it| {
            it.u16(channels).u32(FRAME_MAX).u16(0)
        });
        this.call(0, MethodId(10, 40), id::OPEN_OK, |it| it.short(b"/").short(b"").u8(0))?;
        for channel in 1..=channels {
            this.call(channel, MethodId(20, 10), id::CHANNEL_OPEN_OK, |it| it.short(b""))?;
        }
        this.call(1, MethodId(50, 10), id::QUEUE_DECLARE_OK, |it| {
            it.u16(0).short(queue.as_bytes()).u8(2).table(|_| {})
        })?;
        Ok(this)
    }

    /// Publishes on one channel after another until `deadline`, with up to `window` unconfirmed
    /// messages. Returns their number once all are confirmed.
    pub(super) fn publish(&mut self, window: u16, deadline: Instant) -> Result<u64> {
        let mut unconfirmed = vec![VecDeque::new(); usize::from(self.channels)];
        let (mut sent, mut in_flight, channels) = (0_u64, 0_usize, u64::from(self.channels));
        loop {
            let is_running = Instant::now() < deadline;
            while is_running && in_flight < usize::from(window) {
                let index = u16::try_from(sent % channels)?;
                self.write_message(index + 1, sent, 0);
                unconfirmed[usize::from(index)].push_back(sent / channels + 1);
                (sent, in_flight) = (sent + 1, in_flight + 1);
            }
            if in_flight == 0 {
                break;
            }
            self.exchange(|frame, _| {
                let [0, 60, 0, 80, tag @ .., multiple] = frame.payload else {
                    bail!("expected a confirm, and received {}", frame.payload.escape_ascii());
                };
                let tag = u64::from_be_bytes(tag.try_into()?);
                let waiting = &mut unconfirmed[usize::from(frame.channel) - 1];
                let end = waiting.partition_point(|it| *it <= tag);
                ensure!(end > 0 && waiting[end - 1] == tag, "message {tag} was confirmed twice");
                in_flight -= waiting.drain(if *multiple == 0 { end - 1 } else { 0 }..end).len();
                Ok(())
            })?;
        }
        self.write_message(1, END, sent);
        self.expect(id::ACK).map(|()| sent)
    }

    /// Acks each message until all have arrived. With one channel and one publisher, it also
    /// verifies their order.
    pub(super) fn consume(&mut self, publishers: usize) -> Result<()> {
        let (mut received, mut sum, mut counts, mut tag) = (0_u64, 0_u64, Vec::new(), 0);
        let is_ordered = self.channels == 1 && publishers == 1;
        while counts.len() < publishers || received < counts.iter().sum() {
            self.exchange(|frame, output| {
                match (frame.kind, frame.payload) {
                    (FrameKind::Method, [0, 60, 0, 60, 1, b'c', rest @ ..]) => tag = word(rest, 0)?,
                    (FrameKind::Header, _) => {}
                    (FrameKind::Body, body) => {
                        method::write(output, frame.channel, id::ACK, |it| it.u64(tag).u8(0));
                        let number = word(body, 0)?;
                        if number == END {
                            counts.push(word(body, 1)?);
                            return Ok(());
                        }
                        ensure!(!is_ordered || number == received, "{number} is out of order");
                        (received, sum) = (received + 1, sum + number);
                    }
                    (_, other) => {
                        bail!("expected a delivery, and received {}", other.escape_ascii())
                    }
                }
                Ok(())
            })?;
        }
        let expected: u64 = counts.into_iter().flat_map(|count| 0..count).sum();
        ensure!(sum == expected, "messages were lost or repeated");
        // The response shows that the node has read the acks.
        self.call(1, MethodId(60, 10), id::QOS_OK, |it| it.u32(0).u16(1).u8(0))
    }

    fn write_message(&mut self, channel: u16, number: u64, count: u64) {
        let mut body = [b'x'; BODY_BYTES];
        body[..8].copy_from_slice(&number.to_be_bytes());
        body[8..16].copy_from_slice(&count.to_be_bytes());
        let (output, exchange, queue) = (&mut self.output, self.exchange, self.queue.as_bytes());
        method::write(output, channel, id::PUBLISH, |it| {
            it.u16(0).short(exchange).short(queue).u8(0)
        });
        ContentHeader::write_plain(output, channel, BODY_BYTES as u64, Some(2));
        frame::write_body(output, channel, &body, FRAME_MAX as usize);
    }

    fn call(
        &mut self,
        channel: u16,
        request: MethodId,
        response: MethodId,
        fill: impl for<'o> FnOnce(Arguments<'o>) -> Arguments<'o>,
    ) -> Result<()> {
        method::write(&mut self.output, channel, request, fill);
        self.expect(response)
    }

    fn expect(&mut self, response: MethodId) -> Result<()> {
        let mut has_arrived = false;
        while !has_arrived {
            self.exchange(|frame, _| {
                has_arrived = Method::id(frame.payload) == response;
                let payload = frame.payload.escape_ascii();
                ensure!(has_arrived, "expected {response}, and received {payload}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Sends the output, reads once, and passes each complete frame and the output to `handle`.
    fn exchange(
        &mut self,
        mut handle: impl FnMut(Frame<'_>, &mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        self.stream.write_all(&self.output)?;
        self.output.clear();
        let read = self.stream.read(&mut self.input[self.kept..]).context("no response")?;
        ensure!(read > 0, "the node closed the connection");
        let (mut start, end) = (0, self.kept + read);
        loop {
            match frame::read(&self.input[start..end], FRAME_MAX as usize) {
                Read::Frame(frame) => {
                    start += frame.size();
                    if frame.kind != FrameKind::Heartbeat {
                        handle(frame, &mut self.output)?;
                    }
                }
                Read::Incomplete(_) => break,
                Read::Refused(error) => return Err(error.into()),
            }
        }
        self.input.copy_within(start..end, 0);
        self.kept = end - start;
        Ok(())
    }
}

/// Returns the 64-bit number with this index.
fn word(bytes: &[u8], index: usize) -> Result<u64> {
    let word = bytes.get(index * 8..).and_then(<[u8]>::first_chunk);
    word.copied().map(u64::from_be_bytes).context("a frame is too short")
}
