//! What a message says, from AMQP's words into the broker's and back.
//!
//! The broker's headers are for everybody: a nested table is JSON there, and what only AMQP has a
//! property for (`message-id`, `type`) is a header that begins with `amqp-`. So that a consumer of
//! this protocol gets just what was published, headers that would not come back the same are kept a
//! second time, as they came ([`Extension`]).

use super::death::DeathHistory;
use super::problem::{Problem, code};
use crate::publish::Describe;
use courant::{Header, Message, Properties, Value};
use courant_wire::amqp::{Basic, ContentHeader, Field, Table, TableWriter, frame};

/// The number of this protocol among those that keep something of their own.
const AMQP: u8 = 1;
/// Tags of what is kept.
const EXPIRATION: u8 = 1;
const HEADERS: u8 = 2;
/// The publisher said that the message may be lost; otherwise it did not say that it may not.
const TRANSIENT: u8 = 3;

/// The delivery mode of what must not be lost.
pub(super) const PERSISTENT: u8 = 2;

/// Properties that are headers to the others.
const MESSAGE_ID: &str = "amqp-message-id";
const TYPE: &str = "amqp-type";
const CLUSTER_ID: &str = "amqp-cluster-id";
/// Lists of further routing keys; nobody sees the second.
const COPY: &str = "CC";
const BLIND_COPY: &str = "BCC";
/// Headers that mean something to the broker.
const DELAY: &str = "x-delay";
const ORDERING_KEY: &str = "x-ordering-key";
const DEDUP_KEY: &str = "x-dedup-key";
/// The same as others know it.
const DEDUP_HEADER: &str = "x-deduplication-header";
const TRACE: &str = "traceparent";

/// What a publisher says of a message, on its way to the broker.
#[derive(Debug)]
pub(super) struct PublishProperties<'a> {
    basic: Basic<'a>,
    /// Tables and lists among the headers, as JSON, in order.
    nested: Vec<String>,
    extension: Vec<u8>,
    reply_to: Option<String>,
    deadline_ms: Option<u64>,
    deliver_at_ms: Option<u64>,
}

impl<'a> PublishProperties<'a> {
    /// `reply_address` stands for the one that means the channel itself.
    pub(super) fn read(
        basic: Basic<'a>,
        reply_address: impl FnOnce(&str) -> Option<String>,
        now_ms: u64,
    ) -> Result<Self, Problem> {
        let mut extension = Vec::new();
        let deadline_ms = basic.expiration.map(|text| {
            put(&mut extension, EXPIRATION, text.as_bytes());
            let ttl_ms: Option<u64> = text.parse().ok().filter(|_| !text.starts_with('+'));
            ttl_ms.map(|ttl_ms| now_ms.saturating_add(ttl_ms)).ok_or_else(|| {
                let text = format!("invalid expiration '{text}': it takes milliseconds in digits");
                Problem::channel(code::PRECONDITION_FAILED, text)
            })
        });
        let deadline_ms = deadline_ms.transpose()?;
        if basic.delivery_mode == Some(1) {
            put(&mut extension, TRANSIENT, &[]);
        }
        let headers = basic.headers.unwrap_or_default();
        let mut nested = Vec::new();
        let (mut is_same, mut deliver_at_ms) = (true, None);
        for (name, field) in told(headers) {
            is_same &= comes_back(field);
            if matches!(field, Field::List(_) | Field::Table(_)) {
                nested.push(json(field).to_string());
            } else if name == DELAY {
                let delay_ms = field.whole().and_then(|ms| u64::try_from(ms).ok());
                deliver_at_ms = delay_ms.map(|ms| now_ms.saturating_add(ms));
            }
        }
        if !is_same {
            let mut table = Vec::new();
            TableWriter::write(&mut table, |table| {
                for (name, field) in told(headers) {
                    table.add(name, field);
                }
            });
            put(&mut extension, HEADERS, table.get(4..).unwrap_or_default());
        }
        let reply_to = basic.reply_to.map(|name| {
            let name = reply_address(name).unwrap_or_else(|| name.to_owned());
            format!("queue:{name}")
        });
        Ok(Self { basic, nested, extension, reply_to, deadline_ms, deliver_at_ms })
    }
}

impl Describe for PublishProperties<'_> {
    fn headers<'s>(&'s self, out: &mut Vec<Header<'s>>) {
        let mut nested = self.nested.iter();
        for (name, field) in told(self.basic.headers.unwrap_or_default()) {
            let value = match field {
                Field::List(_) | Field::Table(_) => {
                    Value::Text(nested.next().map_or("", String::as_str))
                }
                field => value_of(field),
            };
            out.push(Header { name, value });
        }
        let Basic { message_id, kind, cluster_id, .. } = self.basic;
        for (name, text) in [(MESSAGE_ID, message_id), (TYPE, kind), (CLUSTER_ID, cluster_id)] {
            out.extend(text.map(|text| Header { name, value: Value::Text(text) }));
        }
    }

    fn properties<'s>(&'s self, headers: &'s [Header<'s>]) -> Properties<'s> {
        let basic = &self.basic;
        let key = |name: &str| {
            headers.iter().find(|header| header.name == name).and_then(|header| {
                match header.value {
                    Value::Text(key) => Some(key.as_bytes()),
                    _ => None,
                }
            })
        };
        Properties {
            content_type: basic.content_type,
            content_encoding: basic.content_encoding,
            headers,
            correlation_id: basic.correlation_id,
            reply_to: self.reply_to.as_deref(),
            priority: basic.priority,
            deadline_ms: self.deadline_ms,
            deliver_at_ms: self.deliver_at_ms,
            ordering_key: key(ORDERING_KEY),
            dedup_key: key(DEDUP_KEY).or_else(|| key(DEDUP_HEADER)),
            timestamp_ms: basic.timestamp.map(|seconds| seconds.saturating_mul(1000)),
            app_id: basic.app_id,
            user_id: basic.user_id,
            extension: (!self.extension.is_empty()).then_some((AMQP, &self.extension[..])),
            ..Properties::default()
        }
    }
}

/// Further routing keys of a message, for whom it is a copy.
pub(super) fn copies<'a>(basic: &Basic<'a>) -> Result<Vec<&'a [u8]>, Problem> {
    let mut keys = Vec::new();
    let headers = basic.headers.unwrap_or_default();
    for name in [COPY, BLIND_COPY] {
        let wrong = || {
            let text = format!("unsupported type of the header {name}: it takes a list of texts");
            Problem::channel(code::PRECONDITION_FAILED, text)
        };
        match headers.get(name) {
            None => {}
            Some(Field::List(list)) => {
                for key in list.iter() {
                    let Field::Text(key) = key else { return Err(wrong()) };
                    keys.push(key);
                }
            }
            Some(_) => return Err(wrong()),
        }
    }
    Ok(keys)
}

/// The headers that consumers see.
fn told(headers: Table<'_>) -> impl Iterator<Item = (&str, Field<'_>)> {
    headers.iter().filter(|(name, _)| *name != BLIND_COPY)
}

fn put(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// What only this protocol knows of a message.
#[derive(Debug, Default)]
struct Extension<'a> {
    expiration: Option<&'a str>,
    headers: Option<Table<'a>>,
    is_transient: bool,
}

impl<'a> Extension<'a> {
    fn read(properties: &Properties<'a>) -> Self {
        let mut read = Self::default();
        let Some((AMQP, mut left)) = properties.extension else { return read };
        while let Some((&[tag, l0, l1, l2, l3], after)) = left.split_first_chunk() {
            let length = usize::try_from(u32::from_be_bytes([l0, l1, l2, l3]));
            let length = length.unwrap_or(usize::MAX);
            let Some((bytes, after)) = after.split_at_checked(length) else { break };
            left = after;
            match tag {
                EXPIRATION => read.expiration = std::str::from_utf8(bytes).ok(),
                HEADERS => read.headers = Table::new(bytes).ok(),
                TRANSIENT => read.is_transient = true,
                _ => {}
            }
        }
        read
    }
}

/// Returns true if a field is the same after it was a header of the broker.
fn comes_back(field: Field<'_>) -> bool {
    match field {
        Field::Void | Field::Bool(_) | Field::Double(_) | Field::Bytes(_) => true,
        Field::Text(bytes) => std::str::from_utf8(bytes).is_ok(),
        Field::Int(kind, number) => kind == int(number),
        Field::Time(seconds) => seconds.checked_mul(1000).is_some(),
        _ => false,
    }
}

/// The type of a whole number from elsewhere.
fn int(number: i64) -> u8 {
    if i32::try_from(number).is_ok() { b'I' } else { b'l' }
}

/// A field as a header; what is nested is none.
pub(super) fn value_of(field: Field<'_>) -> Value<'_> {
    match field {
        Field::Void | Field::List(_) | Field::Table(_) => Value::Null,
        Field::Bool(is_so) => Value::Bool(is_so),
        Field::Int(_, number) => Value::Int(number),
        Field::Float(number) => Value::Float(number.into()),
        Field::Double(number) => Value::Float(number),
        Field::Decimal(places, digits) => {
            Value::Float(f64::from(digits) / 10_f64.powi(places.into()))
        }
        Field::Text(bytes) => std::str::from_utf8(bytes).map_or(Value::Bytes(bytes), Value::Text),
        Field::Bytes(bytes) => Value::Bytes(bytes),
        Field::Time(seconds) => Value::Time(seconds.saturating_mul(1000)),
    }
}

fn field_of(value: Value<'_>) -> Field<'_> {
    match value {
        Value::Null => Field::Void,
        Value::Bool(is_so) => Field::Bool(is_so),
        Value::Int(number) => Field::Int(int(number), number),
        Value::Float(number) => Field::Double(number),
        Value::Text(text) => Field::Text(text.as_bytes()),
        Value::Bytes(bytes) => Field::Bytes(bytes),
        Value::Time(ms) => Field::Time(ms / 1000),
    }
}

/// A field for those who read JSON.
fn json(field: Field<'_>) -> serde_json::Value {
    match field {
        Field::List(list) => list.iter().map(json).collect(),
        Field::Table(table) => {
            table.iter().map(|(name, field)| (name.to_owned(), json(field))).collect()
        }
        Field::Time(seconds) => seconds.into(),
        field => match value_of(field) {
            Value::Bool(is_so) => is_so.into(),
            Value::Int(number) => number.into(),
            Value::Float(number) => number.into(),
            Value::Text(text) => text.into(),
            Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into(),
            _ => serde_json::Value::Null,
        },
    }
}

/// Writes the header and the body of a message. `scratch` is room for its headers.
#[inline]
pub(super) fn write_content(
    out: &mut Vec<u8>,
    (channel, frame_max): (u16, usize),
    message: &Message<'_>,
    scratch: &mut Vec<u8>,
) {
    if message.has_properties() || message.attempt > 1 {
        write_header(out, channel, message, scratch);
    } else {
        let delivery_mode = (!message.is_transient).then_some(PERSISTENT);
        ContentHeader::write_plain(out, channel, message.payload.len() as u64, delivery_mode);
    }
    frame::write_body(out, channel, message.payload, frame_max);
}

/// Writes what a message says, in AMQP's words.
fn write_header(out: &mut Vec<u8>, channel: u16, message: &Message<'_>, scratch: &mut Vec<u8>) {
    let mut room = Vec::new();
    // The headers live as long as this function.
    let message = *message;
    let said = message.properties(&mut room);
    let own = Extension::read(&said);
    write_headers(scratch, (&message, &said, &own));
    let headers = scratch.get(4..).filter(|bytes| !bytes.is_empty());
    let text = |name| {
        said.headers
            .iter()
            .find(|header| header.name == name)
            .and_then(|header| if let Value::Text(text) = header.value { Some(text) } else { None })
    };
    let (message_id, kind, cluster_id) = (text(MESSAGE_ID), text(TYPE), text(CLUSTER_ID));
    let delivery_mode =
        if message.is_transient { own.is_transient.then_some(1) } else { Some(PERSISTENT) };
    let basic = Basic {
        content_type: said.content_type,
        content_encoding: said.content_encoding,
        headers: headers.and_then(|bytes| Table::new(bytes).ok()),
        delivery_mode,
        priority: said.priority,
        correlation_id: said.correlation_id,
        reply_to: said.reply_to.map(|to| to.strip_prefix("queue:").unwrap_or(to)),
        expiration: own.expiration.filter(|_| said.deadline_ms.is_some()),
        message_id,
        timestamp: said.timestamp_ms.map(|ms| ms / 1000),
        kind,
        user_id: said.user_id,
        app_id: said.app_id,
        cluster_id,
    };
    ContentHeader { body_size: message.payload.len() as u64, basic }.write(out, channel);
}

/// Puts the headers in the place of what is in `out`, as a table with its length.
fn write_headers(
    out: &mut Vec<u8>,
    (message, said, own): (&Message<'_>, &Properties<'_>, &Extension<'_>),
) {
    let past = DeathHistory::read(said.headers, own.headers);
    out.clear();
    TableWriter::write(out, |table| {
        if let Some(headers) = own.headers {
            for (name, field) in headers.iter().filter(|(name, _)| !past.replaces(name)) {
                table.add(name, field);
            }
        } else {
            let is_told = |name: &str| {
                ![MESSAGE_ID, TYPE, CLUSTER_ID].contains(&name) && !past.replaces(name)
            };
            for header in said.headers.iter().filter(|header| is_told(header.name)) {
                table.add(header.name, field_of(header.value));
            }
        }
        if !past.is_empty() {
            past.write(table, own.expiration);
        }
        if message.attempt > 1 {
            table.add("x-delivery-count", Field::Int(b'l', i64::from(message.attempt) - 1));
        }
        let has = |name| said.headers.iter().any(|header| header.name == name);
        let others = [
            (TRACE, said.trace.map(str::as_bytes)),
            (ORDERING_KEY, said.ordering_key),
            (DEDUP_KEY, said.dedup_key.filter(|_| !has(DEDUP_HEADER))),
        ];
        for (name, text) in others {
            if let Some(text) = text.filter(|_| !has(name)) {
                table.add(name, Field::Text(text));
            }
        }
    });
}
