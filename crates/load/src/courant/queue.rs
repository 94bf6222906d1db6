//! The queue workload. A durable queue commits each message before confirming it, and a transient
//! queue runs without confirms.
//!
//! In the binary protocol, each batch of publishes is one frame, and so are the acks for the
//! deliveries of one frame.

use anyhow::{Context, Result, bail, ensure};
use courant_wire::binary::{
    DecodedReply, PublishHead, Reply, Verdict, decode_reply, request as binary_request,
};
use courant_wire::text::{Confirm, DestinationKind, reply, request};
use courant_wire::{BATCH_MAX, Limits};

use super::access::{Door, Place};
use super::link::{Link, Refused, refused_binary, unexpected_frame};
use super::topic::{head, subscribe};
use crate::answered::{AnsweredPath, Event, OnEvent, Parsed, Parser};
use crate::socket::Socket;

/// An unused queue is deleted after this time, even if the benchmark crashed.
const EXPIRES_MS: u64 = 300_000;

/// How a queue is used.
#[derive(Debug, Clone, Copy)]
pub struct QueueOptions {
    /// Whether messages are kept on disk, and confirmed as committed.
    pub is_durable: bool,
    /// Whether consumers send acks. Otherwise, acknowledgment is automatic.
    pub acks: bool,
    /// The prefetch limit of a consumer.
    pub credit: u32,
}

impl QueueOptions {
    /// Uses acks and a prefetch limit so high that publishers are the bottleneck.
    #[must_use]
    pub fn new(is_durable: bool) -> QueueOptions {
        QueueOptions { is_durable, acks: true, credit: 65_535 }
    }
}

/// A declared queue.
pub struct Queue<'a> {
    place: Place<'a>,
    options: QueueOptions,
}

impl<'a> Queue<'a> {
    /// Declares it.
    pub fn declare(place: Place<'a>, options: QueueOptions) -> Result<Queue<'a>> {
        let durable = if options.is_durable { "yes" } else { "no" };
        let name = place.name;
        let line = format!("DECLARE queue:{name} durable:{durable} expires:{EXPIRES_MS}");
        place.control.ask(&line)?;
        Ok(Queue { place, options })
    }
}

impl AnsweredPath for Queue<'_> {
    fn publisher(&self, _number: usize) -> Result<Box<dyn Socket>> {
        Link::open(self.place.access, self.place.door, self.options.is_durable)?.into_socket()
    }

    fn consumer(&self) -> Result<Box<dyn Socket>> {
        subscribe(&self.place, self.place.name, Some(self.options))
    }

    fn publish(&self, _publisher: usize, out: &mut Vec<u8>, body: &[u8]) {
        match self.place.door {
            Door::Binary => binary_request::message(out, body),
            Door::Text => {
                let name = self.place.name.as_bytes();
                request::publish(out, DestinationKind::Queue, name, body);
            }
        }
    }

    fn before(&self, _publisher: usize, out: &mut Vec<u8>, bytes: usize) {
        if self.place.door == Door::Text {
            return;
        }
        let mut head = head(self.place.name, false);
        head.destination.kind = DestinationKind::Queue;
        let req = u32::from(self.options.is_durable);
        // Our own names are short, so this cannot fail.
        let _ = begin_frame(out, req, &head, bytes);
    }

    fn publisher_parser(&self) -> Box<dyn Parser> {
        match self.place.door {
            Door::Binary => Box::new(BinaryParser { acks: false }),
            Door::Text => Box::new(ConfirmParser),
        }
    }

    fn consumer_parser(&self) -> Box<dyn Parser> {
        let acks = self.options.acks;
        if self.place.door == Door::Binary {
            return Box::new(BinaryParser { acks });
        }
        let destination = format!("queue:{}", self.place.name);
        let mut prefix = Vec::new();
        reply::msg_prefix(&mut prefix, destination.as_bytes(), Some(b"c"), None);
        Box::new(DeliveryParser { prefix, acks })
    }

    fn is_settled(&self) -> Result<bool> {
        let counts = match self.place.control.ask(&format!("STATS queue:{}", self.place.name)) {
            Ok(counts) => counts,
            // Without the inspect permission, assume that everything is acknowledged.
            Err(error) if error.is::<Refused>() => return Ok(true),
            Err(error) => return Err(error),
        };
        Ok(counts.number("ready") == Some(0) && counts.number("open") == Some(0))
    }
}

/// Starts a PUBLISH frame whose messages are written separately.
pub(super) fn begin_frame(
    out: &mut Vec<u8>,
    req: u32,
    head: &PublishHead<'_>,
    bytes: usize,
) -> Result<()> {
    let start = out.len();
    let frame = binary_request::begin_publish(out, req, head)?;
    frame.end(out);
    let length = u32::try_from(out.len() - start - 5 + bytes)?;
    out[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// Either side of the binary protocol.
struct BinaryParser {
    acks: bool,
}

impl Parser for BinaryParser {
    fn take(&mut self, input: &[u8], answer: &mut Vec<u8>, on_event: OnEvent<'_>) -> Parsed {
        let (reply, consumed) = match decode_reply(input, &Limits::DEFAULT) {
            DecodedReply::Reply { reply, consumed } => (reply, consumed),
            DecodedReply::Incomplete { .. } => return Ok(None),
            DecodedReply::Malformed { error } => return Err(error.into()),
        };
        match reply {
            Reply::Confirm(confirms) => {
                for confirmed in confirms {
                    let is_committed = confirmed.level == Confirm::Committed;
                    ensure!(is_committed, "the broker confirmed a message before committing it");
                    on_event(Event::Confirmed(u64::from(confirmed.count)))?;
                }
            }
            Reply::Deliver { mut deliveries, .. } if self.acks => loop {
                let mut next = deliveries.by_ref().take(BATCH_MAX).peekable();
                if next.peek().is_none() {
                    break;
                }
                let frame = binary_request::begin_settle(answer, 0, Verdict::Ack, false, false);
                for delivery in next {
                    on_event(Event::Message(delivery.payload))?;
                    binary_request::handle(answer, delivery.head.handle);
                }
                frame.end(answer);
            },
            Reply::Deliver { deliveries, .. } => {
                for delivery in deliveries {
                    on_event(Event::Message(delivery.payload))?;
                }
            }
            Reply::Ping => binary_request::pong(answer),
            Reply::Blocked { reason } => bail!("the broker blocked publishing (reason: {reason})"),
            Reply::Refused(refused) => return Err(refused_binary(&refused).into()),
            _ => return Err(unexpected_frame(input)),
        }
        Ok(Some(consumed))
    }
}

/// Responds to a PING of the text protocol. Any other line is an error.
fn expect_ping(line: &[u8], answer: &mut Vec<u8>) -> Result<()> {
    let line = String::from_utf8_lossy(line);
    ensure!(line == "PING", "unexpected reply from the broker: {line:?}");
    request::pong(answer);
    Ok(())
}

/// A publisher of the text protocol: an OK for each message.
struct ConfirmParser;

impl Parser for ConfirmParser {
    fn take(&mut self, input: &[u8], answer: &mut Vec<u8>, on_event: OnEvent<'_>) -> Parsed {
        let Some(end) = memchr::memchr(b'\n', input) else { return Ok(None) };
        let line = &input[..end];
        // An extra field after the ID is a lower confirm level.
        let has_more = |id: &[u8]| memchr::memchr(b' ', id).is_some();
        if line.strip_prefix(b"OK ").is_some_and(|id| !has_more(id)) {
            on_event(Event::Confirmed(1))?;
        } else {
            expect_ping(line, answer)?;
        }
        Ok(Some(end + 1))
    }
}

/// A consumer of the text protocol.
struct DeliveryParser {
    /// The bytes before the handle of every message.
    prefix: Vec<u8>,
    acks: bool,
}

impl Parser for DeliveryParser {
    #[inline]
    fn take(&mut self, input: &[u8], answer: &mut Vec<u8>, on_event: OnEvent<'_>) -> Parsed {
        let Some(end) = memchr::memchr(b'\n', input) else { return Ok(None) };
        let line = &input[..end];
        let Some(rest) = line.strip_prefix(&self.prefix[..]) else {
            expect_ping(line, answer)?;
            return Ok(Some(end + 1));
        };
        let mut words = rest.splitn(2, |byte| *byte == b' ');
        let (handle, size) =
            words.next().zip(words.next()).context("the broker sent a message without a size")?;
        let size = size.iter().try_fold(0usize, |size, digit| {
            let digit = digit.is_ascii_digit().then(|| usize::from(digit - b'0'))?;
            size.checked_mul(10)?.checked_add(digit)
        });
        let size = size
            .with_context(|| format!("invalid body size in {:?}", String::from_utf8_lossy(line)))?;
        let Some(body) = input.get(end + 1..end + 1 + size) else { return Ok(None) };
        if input.len() < end + size + 2 {
            return Ok(None);
        }
        on_event(Event::Message(body))?;
        if self.acks {
            answer.extend_from_slice(b"ACK msg_id:");
            answer.extend_from_slice(handle);
            answer.push(b'\n');
        }
        Ok(Some(end + size + 2))
    }
}

#[cfg(test)]
mod tests {
    use courant_wire::binary::{Command, Decoded, Destination, decode};

    use super::*;
    use crate::answered::testing::{cut_anywhere, is_refused};

    #[test]
    fn confirms_are_counted_however_they_are_cut() {
        let parser = || Box::new(ConfirmParser) as Box<dyn Parser>;
        let (events, answer) = cut_anywhere(parser, b"OK msg_id:1\nPING\nOK msg_id:2\n");
        assert_eq!(events, ["Confirmed(1)", "Confirmed(1)"]);
        assert_eq!(answer, b"PONG\n");
        assert!(is_refused(parser, b"ERR 401 no\n"));
        assert!(is_refused(parser, b"OK msg_id:1 level:memory\n"));
    }

    #[test]
    fn messages_are_acknowledged_one_by_one() {
        let prefix = b"MSG queue:q sub_id:c msg_id:".to_vec();
        let parser =
            || Box::new(DeliveryParser { prefix: prefix.clone(), acks: true }) as Box<dyn Parser>;
        let said =
            "MSG queue:q sub_id:c msg_id:1f.2 3\na\nc\nMSG queue:q sub_id:c msg_id:1g.3 0\n\n";
        let (events, answer) = cut_anywhere(parser, said.as_bytes());
        assert_eq!(events, ["Message([97, 10, 99])", "Message([])"]);
        assert_eq!(answer, b"ACK msg_id:1f.2\nACK msg_id:1g.3\n");
        assert!(is_refused(parser, b"CANCEL sub_id:c reason:queue_deleted\n"));
    }

    #[test]
    fn published_messages_are_one_frame() {
        let (mut messages, mut frame) = (Vec::new(), Vec::new());
        for body in [b"one", b"two"] {
            binary_request::message(&mut messages, body);
        }
        let destination = Destination { kind: DestinationKind::Queue, raw_name: b"q", key: b"" };
        let head = PublishHead {
            destination,
            is_transient: false,
            is_mandatory: false,
            confirm: Confirm::Committed,
            has_properties: false,
        };
        begin_frame(&mut frame, 1, &head, messages.len()).unwrap();
        frame.extend_from_slice(&messages);
        let Decoded::Command { command: Command::Publish(publish), consumed, .. } =
            decode(&frame, &Limits::DEFAULT)
        else {
            panic!("no PUBLISH: {frame:?}")
        };
        assert_eq!(consumed, frame.len());
        let bodies: Vec<&[u8]> = publish.messages.map(|message| message.payload).collect();
        assert_eq!(bodies, [b"one", b"two"]);
    }
}
