//! Compares gRPC streaming with AMQP, using the same load generator and the same broker binary.
//!
//! The client implements just enough HTTP/2 for one stream per connection, so that it costs as
//! little CPU time as the AMQP client does.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use courant_load::answered::{self, AnsweredPath, Event, OnEvent, Parser};
use courant_load::figure::float;
use courant_load::socket::Socket;
use courant_load::watch::Watch;

use crate::rivals::amqp::RABBITMQ_DURABLE;
use crate::rivals::comparison::{Comparison, Measure};
use crate::rivals::cost::Meter;
use crate::rivals::durable::DurablePeer;
use crate::rivals::own::durable_load;
use crate::rivals::server::{Server, binary, free_port};

const WORKLOAD: &str = "durable 256 B";
const RATE: Measure =
    Measure { name: "delivered", unit: "msg/s", decimals: 0, more_is_better: true };
const CPU: Measure =
    Measure { name: "broker CPU", unit: "µs/msg", decimals: 2, more_is_better: false };
const RATIO: Measure =
    Measure { name: "rate ÷ AMQP's", unit: "ratio", decimals: 2, more_is_better: true };

/// Publishes durable messages with confirms and consumes them with acks, over each protocol.
pub fn compare(time: Duration, rounds: usize, directory: &Path) -> Result<Comparison> {
    let version = Command::new(binary()?).arg("--version").output()?;
    let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
    let names = ["courant AMQP", "courant gRPC"].map(|name| (name.to_owned(), version.clone()));
    let mut comparison = Comparison::new(names.into());
    for _ in 0..rounds {
        let mut rates = Vec::new();
        for (column, is_grpc) in [false, true].into_iter().enumerate() {
            let (rate, cpu_us) = measure(is_grpc, time, directory)?;
            rates.push(rate);
            comparison.add(column, WORKLOAD, RATE, rate);
            comparison.add(column, WORKLOAD, CPU, cpu_us);
            comparison.add(column, WORKLOAD, RATIO, rate / rates[0]);
        }
    }
    Ok(comparison)
}

/// Returns the messages per second, and the broker's CPU time per message in microseconds.
fn measure(is_grpc: bool, time: Duration, directory: &Path) -> Result<(f64, f64)> {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let server = Server::peer(directory, |port, data| {
        let mut command = Command::new(binary()?);
        command.args(["serve", "--native", "127.0.0.1:0", "--mqtt", "off", "--log", "warn"]);
        command.args(["--amqp", &format!("127.0.0.1:{port}"), "--http", &http.to_string()]);
        command.arg("--data").arg(data);
        Ok(vec![command])
    })?;
    // The broker opens its listeners one after another.
    let is_listening = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        TcpStream::connect(http).is_ok()
    });
    ensure!(is_listening, "the broker does not listen on {http}");
    let amqp = DurablePeer::new(server.address(), RABBITMQ_DURABLE);
    // An AMQP publisher declares the queue.
    drop(amqp.publisher(0)?);
    let grpc = Grpc(http);
    let path: &dyn AnsweredPath = if is_grpc { &grpc } else { &amqp };
    let mut meter = Meter::new(&server);
    let run = answered::run(path, &durable_load(time), &Watch::default(), &mut || meter.read())?;
    let costs = meter.costs(&run.ran)?;
    let messages = float(costs.messages);
    Ok((messages / costs.seconds, float(costs.broker_ns) / messages / 1e3))
}

/// `PublishStream` and `Consume` on `queue:bench`.
struct Grpc(SocketAddr);

/// The field `to` of a `PublishStreamRequest`.
const TO: &[u8] = b"\x12\x0bqueue:bench";
/// A `ConsumeRequest` that starts with a prefetch limit of 2,000, as over AMQP.
const START: &[u8] = b"\0\0\0\0\x12\x0a\x10\x0a\x0bqueue:bench\x10\xd0\x0f";

impl AnsweredPath for Grpc {
    fn publisher(&self, _: usize) -> Result<Box<dyn Socket>> {
        Ok(Box::new(Http2::open(self.0, "PublishStream")?))
    }

    fn consumer(&self) -> Result<Box<dyn Socket>> {
        let mut stream = Http2::open(self.0, "Consume")?;
        stream.write_all(START)?;
        Ok(Box::new(stream))
    }

    fn publish(&self, _: usize, out: &mut Vec<u8>, body: &[u8]) {
        let mut message = Vec::new();
        put_field(&mut message, 3, body);
        put_field(out, 1, &message);
    }

    fn before(&self, _: usize, out: &mut Vec<u8>, bytes: usize) {
        put_header(out, TO.len() + bytes);
        out.extend_from_slice(TO);
    }

    fn publisher_parser(&self) -> Box<dyn Parser> {
        Box::new(Responses { is_consumer: false })
    }

    fn consumer_parser(&self) -> Box<dyn Parser> {
        Box::new(Responses { is_consumer: true })
    }
}

fn put_header(out: &mut Vec<u8>, length: usize) {
    out.push(0);
    out.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
}

/// Appends a length-delimited protobuf field.
fn put_field(out: &mut Vec<u8>, number: u8, content: &[u8]) {
    out.push((number << 3) | 2);
    let mut length = content.len();
    while length >= 0x80 {
        out.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    out.push(length.to_le_bytes()[0]);
    out.extend_from_slice(content);
}

fn take_varint(input: &mut &[u8]) -> Option<usize> {
    let last = input.iter().position(|byte| *byte < 0x80)?;
    let bytes = input.split_off(..=last)?.iter().rev();
    Some(bytes.fold(0, |number, byte| (number << 7) | usize::from(byte & 0x7f)))
}

/// Returns the number and the content of each field. The content of a varint is empty.
fn fields(mut input: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let (key, value) = (take_varint(&mut input)?, take_varint(&mut input)?);
        Some((key >> 3, input.split_off(..if key & 7 == 2 { value } else { 0 })?))
    })
}

struct Responses {
    is_consumer: bool,
}

impl Parser for Responses {
    fn take(
        &mut self,
        input: &[u8],
        answer: &mut Vec<u8>,
        on_event: OnEvent<'_>,
    ) -> Result<Option<usize>> {
        let Some(([_, length @ ..], rest)) = input.split_first_chunk::<5>() else {
            return Ok(None);
        };
        let Some(response) = rest.get(..u32::from_be_bytes(*length) as usize) else {
            return Ok(None);
        };
        let (mut ids, mut confirmed) = (Vec::new(), 0);
        for (number, element) in fields(response) {
            ensure!(number <= 2, "the broker sent {}", element.escape_ascii());
            for (number, content) in fields(element) {
                match (self.is_consumer, number) {
                    (false, 1) => confirmed += 1,
                    (false, 5) => {
                        bail!("the broker rejected a message: {}", content.escape_ascii())
                    }
                    (true, 1) => put_field(&mut ids, 1, content),
                    (true, 2) => on_event(Event::Message(content))?,
                    _ => {}
                }
            }
        }
        on_event(Event::Confirmed(confirmed))?;
        if !ids.is_empty() {
            let mut ack = Vec::new();
            put_field(&mut ack, 2, &ids);
            put_header(answer, ack.len());
            answer.extend_from_slice(&ack);
        }
        Ok(Some(5 + response.len()))
    }
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// `END_STREAM` or `ACK`, depending on the type of the frame.
const FLAG: u8 = 1;
const END_HEADERS: u8 = 4;
const FRAME_BYTES_MAX: usize = 16 << 10;
const WINDOW_BYTES: u32 = 1 << 30;

/// The data of stream 1. It ignores the broker's window, which exceeds what the load has in flight.
struct Http2 {
    tcp: TcpStream,
    /// The start of a frame that is not complete yet.
    partial: Vec<u8>,
    out: Vec<u8>,
    /// The bytes received since the last `WINDOW_UPDATE`.
    received: u32,
    has_settings: bool,
}

impl Http2 {
    fn open(address: SocketAddr, method: &str) -> Result<Self> {
        let tcp = TcpStream::connect(address).with_context(|| format!("connect {address}"))?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(Duration::from_secs(30)))?;
        let out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let mut stream = Self { tcp, partial: Vec::new(), out, received: 0, has_settings: false };
        stream.frame((SETTINGS, 0, 0), &[&[0, 4][..], &WINDOW_BYTES.to_be_bytes()].concat());
        stream.frame((WINDOW_UPDATE, 0, 0), &WINDOW_BYTES.to_be_bytes());
        stream.flush()?;
        while !stream.has_settings {
            ensure!(stream.receive(&mut [0; 1024])?.is_some(), "the broker closed the connection");
        }
        let path = format!("/courant.v1.BrokerService/{method}");
        // In HPACK: POST, http, the authority, the path and the content type.
        let head = [b"\x83\x86\x01\x09localhost\x04", &[u8::try_from(path.len())?][..]].concat();
        let head = [&head[..], path.as_bytes(), b"\x0f\x10\x10application/grpc"].concat();
        stream.frame((HEADERS, END_HEADERS, 1), &head);
        stream.flush()?;
        Ok(stream)
    }

    fn frame(&mut self, (kind, flags, stream): (u8, u8, u8), payload: &[u8]) {
        let [.., high, middle, low] = payload.len().to_be_bytes();
        self.out.extend_from_slice(&[high, middle, low, kind, flags, 0, 0, 0, stream]);
        self.out.extend_from_slice(payload);
    }

    /// Reads once. Returns the number of data bytes, or `None` at the end of the connection.
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let kept = self.partial.len();
        buffer[..kept].copy_from_slice(&self.partial);
        let end = kept + self.tcp.read(&mut buffer[kept..])?;
        let (mut at, mut filled) = (0, 0);
        while let Some(&[high, middle, low, kind, flags, ..]) = buffer[at..end].first_chunk::<9>() {
            let length = u32::from_be_bytes([0, high, middle, low]);
            let payload = at + 9..at + 9 + length as usize;
            if payload.end > end {
                break;
            }
            at = payload.end;
            match (kind, flags & FLAG) {
                (DATA, _) => {
                    buffer.copy_within(payload, filled);
                    (filled, self.received) = (filled + length as usize, self.received + length);
                }
                (SETTINGS, 0) => {
                    self.has_settings = true;
                    self.frame((SETTINGS, FLAG, 0), &[]);
                }
                (PING, 0) => self.frame((PING, FLAG, 0), &buffer[payload]),
                (RST_STREAM | GOAWAY, _) | (HEADERS, FLAG) => {
                    return Err(io::Error::other("the broker ended the call"));
                }
                _ => {}
            }
        }
        self.partial = buffer[at..end].to_vec();
        if self.received > WINDOW_BYTES / 2 {
            let more = std::mem::take(&mut self.received).to_be_bytes();
            self.frame((WINDOW_UPDATE, 0, 0), &more);
            self.frame((WINDOW_UPDATE, 0, 1), &more);
        }
        self.flush()?;
        Ok((end > kept).then_some(filled))
    }
}

impl Read for Http2 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.receive(buffer)? {
            Some(0) => Err(ErrorKind::WouldBlock.into()),
            count => Ok(count.unwrap_or(0)),
        }
    }
}

impl Write for Http2 {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        for payload in parts.iter().flat_map(|part| part.chunks(FRAME_BYTES_MAX)) {
            self.frame((DATA, 0, 1), payload);
        }
        self.flush()?;
        Ok(parts.iter().map(|part| part.len()).sum())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tcp.write_all(&self.out)?;
        self.out.clear();
        Ok(())
    }
}

impl Socket for Http2 {
    fn tcp(&self) -> &TcpStream {
        &self.tcp
    }
}
