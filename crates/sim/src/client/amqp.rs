//! AMQP 0-9-1. Channel 1 is in confirm mode, and each subscription has a channel of its own.
//!
//! Transactions and publishes without a confirm use the channel of the latest subscription. The
//! handle of a delivery is its channel, a dot and its delivery tag.
//!
//! Scenarios can also use these commands, which the text protocol lacks:
//!
//! | Command | Meaning |
//! | --- | --- |
//! | `SUB ... main:yes` | Consumes on channel 1 |
//! | `PREFETCH COUNT` | Sets one prefetch limit for all consumers of channel 1 |
//! | `CLOSE`, `OPEN` | Closes or opens channel 1 |

use std::collections::{BTreeMap, VecDeque};

use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{FrameKind, GREETING, Method, MethodId, Read, frame};

use super::amqp_methods::{FRAME_BYTES_MAX, bits, change, publish};
use super::command::{Command, Delivery, Dialect, Exchanged, Reply};
use crate::host::now_ms;

const MAIN: u16 = 1;

#[derive(Default)]
pub(super) struct Amqp {
    channels: BTreeMap<u16, Channel>,
    latest: u16,
    is_in_transaction: bool,
}

#[derive(Default)]
struct Channel {
    subscription: Option<String>,
    /// The methods that wait for a response, each with the ID of its command if it has one.
    waiting: VecDeque<Option<u64>>,
    /// The commands of unconfirmed publishes, by their numbers.
    unconfirmed: BTreeMap<u64, u64>,
    published: u64,
    /// The bodies that have been returned, and those of the unconfirmed publishes.
    returned: Vec<String>,
    bodies: BTreeMap<u64, String>,
    is_transactional: bool,
    /// The method whose content is arriving.
    incoming: Option<(MethodId, Delivery)>,
}

/// Reads the arguments of a method.
struct Arguments<'a>(&'a [u8]);

impl Arguments<'_> {
    fn number(&mut self, bytes: usize) -> u64 {
        let taken = self.0.split_off(..bytes).expect("a complete method");
        taken.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    fn text(&mut self) -> String {
        let length = usize::try_from(self.number(1)).unwrap_or(0);
        String::from_utf8_lossy(self.0.split_off(..length).expect("a complete method")).into_owned()
    }
}

impl Amqp {
    fn channel(&mut self, number: u16) -> &mut Channel {
        self.channels.entry(number).or_default()
    }

    fn open(&mut self, number: u16, out: &mut Vec<u8>) {
        self.channels.insert(number, Channel { waiting: [None].into(), ..Channel::default() });
        method::write(out, number, MethodId(20, 10), |it| it.short(b""));
        if number == MAIN {
            method::write(out, MAIN, MethodId(85, 10), |it| it.u8(1));
        }
    }

    fn connect(&mut self, out: &mut Vec<u8>) {
        out.extend(GREETING);
        method::write(out, 0, MethodId(10, 11), |it| {
            it.table(|_| {}).short(b"PLAIN").long(b"\0guest\0guest").short(b"en_US")
        });
        let frame_bytes_max = FRAME_BYTES_MAX.try_into().unwrap_or(0);
        method::write(out, 0, MethodId(10, 31), |it| it.u16(2047).u32(frame_bytes_max).u16(0));
        method::write(out, 0, MethodId(10, 40), |it| it.short(b"/").short(b"").u8(0));
        self.latest = MAIN;
        self.open(MAIN, out);
    }

    /// Opens the channel of a subscription, and sets its prefetch limit.
    fn open_next(&mut self, command: Command<'_>, out: &mut Vec<u8>) -> u16 {
        self.latest += 1;
        let number = self.latest;
        self.open(number, out);
        let credit = command.option("credit").and_then(|it| it.parse().ok()).unwrap_or(0);
        method::write(out, number, MethodId(60, 10), |it| it.u32(0).u16(credit).u8(0));
        self.channel(number).waiting.push_back(None);
        number
    }

    /// Writes the method of a command that has its response on channel 1.
    fn call_main(&mut self, command: Command<'_>, out: &mut Vec<u8>) {
        match command.verb() {
            "CONNECT" | "OPEN" => {
                if command.verb() == "OPEN" {
                    self.open(MAIN, out);
                } else {
                    self.connect(out);
                }
                // The command itself waits for the channel.
                self.channel(MAIN).waiting.pop_back();
            }
            "CLOSE" => {
                method::write(out, MAIN, id::CHANNEL_CLOSE, |it| it.u16(200).short(b"").u32(0));
            }
            "PREFETCH" => {
                let count = command.body().parse().expect("a prefetch limit");
                method::write(out, MAIN, MethodId(60, 10), |it| it.u32(0).u16(count).u8(1));
            }
            "GET" => {
                let queue = command.destination(0).1.as_bytes();
                method::write(out, MAIN, MethodId(60, 70), |it| it.u16(0).short(queue).u8(0));
            }
            _ => change(out, MAIN, command),
        }
    }

    fn subscribe(&mut self, command: Command<'_>, out: &mut Vec<u8>) -> u16 {
        let number = if command.is_set("main") { MAIN } else { self.open_next(command, out) };
        let tag = command.option("sub_id").unwrap_or_default();
        self.channel(number).subscription = Some(tag.to_owned());
        let (queue, flags) =
            (command.destination(0).1, bits(&[false, command.option("ack").is_some()]));
        method::write(out, number, MethodId(60, 20), |it| {
            it.u16(0).short(queue.as_bytes()).short(tag.as_bytes()).u8(flags).table(|_| {})
        });
        number
    }

    /// Writes an ack, a nack or a reject, and returns its channel.
    fn settle(command: Command<'_>, out: &mut Vec<u8>) -> u16 {
        let handle = command.option("msg_id").and_then(|it| it.split_once('.'));
        let (number, tag) = handle.expect("the handle of an AMQP delivery");
        let (number, tag) = (number.parse().expect("a channel"), tag.parse().expect("a tag"));
        let id = if command.verb() == "ACK" { id::ACK } else { id::NACK };
        method::write(out, number, id, |it| {
            it.u64(tag).u8(bits(&[false, command.verb() == "NACK"]))
        });
        number
    }

    fn take_method(&mut self, number: u16, payload: &[u8], out: &mut Exchanged) {
        let (id, mut arguments) = (Method::id(payload), Arguments(&payload[4..]));
        let channel = self.channel(number);
        let mut delivery = Delivery::default();
        match id {
            id::START | id::TUNE | id::OPEN_OK | id::BLOCKED | id::UNBLOCKED => {}
            id::CANCEL => channel.subscription = None,
            id::CLOSE => {
                out.notes.push(format!(
                    "connection.close {} {}",
                    arguments.number(2),
                    arguments.text()
                ));
                method::plain(&mut out.output, 0, id::CLOSE_OK);
                out.is_closed = true;
            }
            id::CHANNEL_CLOSE => {
                let error = Reply::error(&arguments.number(2).to_string());
                out.notes.push(format!("channel.close {}", arguments.text()));
                let Channel { waiting, unconfirmed, .. } = std::mem::take(channel);
                let failed = waiting.into_iter().flatten().chain(unconfirmed.into_values());
                out.replies.extend(failed.map(|id| (id, error.clone())));
                method::plain(&mut out.output, number, id::CHANNEL_CLOSE_OK);
                if number == MAIN {
                    self.open(MAIN, &mut out.output);
                }
            }
            id::ACK | id::NACK => {
                channel.confirm(arguments.number(8), arguments.number(1) & 1 == 1, id, out);
            }
            id::RETURN => channel.incoming = Some((id, delivery)),
            id::DELIVER | id::GET_OK => {
                if id == id::DELIVER {
                    delivery.subscription = arguments.text();
                }
                delivery.handle = format!("{number}.{}", arguments.number(8));
                delivery.is_flagged = arguments.number(1) == 1;
                channel.incoming = Some((id, delivery));
            }
            id::GET_EMPTY => channel.respond(Reply::error("nothing-waiting"), out),
            id::QUEUE_DECLARE_OK => {
                let (_, ready, consumers) =
                    (arguments.text(), arguments.number(4), arguments.number(4));
                channel.respond(Reply::ok(format!("ready:{ready} subscriptions:{consumers}")), out);
            }
            _ => channel.respond(Reply::default(), out),
        }
    }
}

impl Channel {
    fn respond(&mut self, reply: Reply, out: &mut Exchanged) {
        out.replies.extend(self.waiting.pop_front().flatten().map(|id| (id, reply)));
    }

    fn confirm(&mut self, last: u64, is_multiple: bool, method: MethodId, out: &mut Exchanged) {
        let first = if is_multiple { 0 } else { last };
        for (number, id) in self.unconfirmed.extract_if(first..=last, |_, _| true) {
            let is_returned =
                self.bodies.remove(&number).is_some_and(|it| self.returned.contains(&it));
            let fields = if is_returned { "queues:0" } else { "" };
            let reply =
                if method == id::ACK { Reply::ok(fields.into()) } else { Reply::error("nack") };
            out.replies.insert(id, reply);
        }
    }

    fn take_body(&mut self, body: &[u8], out: &mut Exchanged) {
        let (method, delivery) = self.incoming.take().expect("a body follows its method");
        let body = String::from_utf8_lossy(body).into_owned();
        let delivery = Delivery { body, at_ms: now_ms(), ..delivery };
        match method {
            id::RETURN => self.returned.push(delivery.body),
            id::GET_OK => self.respond(Reply { messages: vec![delivery], ..Reply::default() }, out),
            _ => out.deliveries.push_back(delivery),
        }
    }
}

/// Closes the connection, and returns the channel of the response.
fn quit(bytes: &mut Vec<u8>) -> u16 {
    method::write(bytes, 0, id::CLOSE, |it| it.u16(200).short(b"").u16(0).u16(0));
    0
}

impl Dialect for Amqp {
    fn encode(&mut self, id: Option<u64>, command: Command<'_>, out: &mut Exchanged) {
        let (bytes, latest, tag) = (&mut out.output, self.latest, command.option("sub_id"));
        let has_tag = |it: &(&u16, &Channel)| tag.is_some() && it.1.subscription.as_deref() == tag;
        let subscribed = self.channels.iter().find(has_tag).map(|it| *it.0);
        // The channel on which a response will come, or else the reply itself.
        let awaited = match (command.verb(), subscribed) {
            ("QUIT", _) => Ok(quit(bytes)),
            ("SUB", Some(_)) => Err(Reply::error("subscription-exists")),
            ("SUB", None) => Ok(self.subscribe(command, bytes)),
            ("UNSUB", None) => Err(Reply::error("no-such-subscription")),
            ("UNSUB", Some(number)) => {
                self.channel(number).subscription = None;
                method::write(bytes, number, id::CANCEL, |it| {
                    it.short(tag.unwrap_or_default().as_bytes()).u8(0)
                });
                Ok(number)
            }
            ("ACK" | "NACK" | "REJECT", _) => {
                let number = Self::settle(command, bytes);
                // An ack has no response, so a request waits for that of a harmless method.
                let is_awaited = id.is_some() && !self.is_in_transaction;
                is_awaited
                    .then(|| method::write(bytes, number, MethodId(20, 20), |it| it.u8(1)))
                    .map(|()| number)
                    .ok_or_else(Reply::default)
            }
            ("BEGIN", _) => {
                self.is_in_transaction = true;
                let is_first = !std::mem::replace(&mut self.channel(latest).is_transactional, true);
                is_first
                    .then(|| method::plain(bytes, latest, MethodId(90, 10)))
                    .map(|()| latest)
                    .ok_or_else(Reply::default)
            }
            ("COMMIT", _) => {
                self.is_in_transaction = false;
                method::plain(bytes, latest, MethodId(90, 20));
                Ok(latest)
            }
            ("PUB", _) => {
                let Some(id) = id.filter(|_| !self.is_in_transaction) else {
                    return publish(bytes, latest, command, false);
                };
                let channel = self.channel(MAIN);
                channel.published += 1;
                channel.unconfirmed.insert(channel.published, id);
                channel.bodies.insert(channel.published, command.body().to_owned());
                return publish(bytes, MAIN, command, true);
            }
            _ => {
                self.call_main(command, bytes);
                Ok(MAIN)
            }
        };
        match awaited {
            Ok(number) => self.channel(number).waiting.push_back(id),
            Err(reply) => out.replies.extend(id.map(|id| (id, reply))),
        }
    }

    fn decode(&mut self, input: &[u8], out: &mut Exchanged) -> Option<usize> {
        let frame = match frame::read(input, FRAME_BYTES_MAX) {
            Read::Frame(frame) => frame,
            Read::Incomplete(_) => return None,
            Read::Refused(error) => panic!("the server has sent an invalid frame: {error}"),
        };
        match frame.kind {
            FrameKind::Method => self.take_method(frame.channel, frame.payload, out),
            // The programs send no empty body, and none that needs several frames.
            FrameKind::Body => self.channel(frame.channel).take_body(frame.payload, out),
            FrameKind::Header | FrameKind::Heartbeat => {}
        }
        Some(frame.size())
    }
}
