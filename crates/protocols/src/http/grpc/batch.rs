//! Checks the messages of a request and converts them for the broker.

use super::frame::{self, Received};
use super::pb;
use crate::http::problem::Problem;
use crate::http::v1::publish::{check_payload, destination};
use crate::publish::Timing;
use axum::http::HeaderMap;
use courant::span::{TRACEPARENT, TRACESTATE};
use courant::{ConfirmLevel, DestinationId, Header, Outgoing, Properties, Refusal, Session, Value};
use courant_wire::{Limits, property};
use pb::header_value::Kind;
use pb::new_message::Schedule;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::ops::Range;

/// The most messages in a request. In a transaction, acks and rejects also count.
pub(super) const MESSAGES_MAX: usize = 10_000;
/// The most headers in all messages of a request.
const HEADERS_MAX: usize = 100_000;
/// The longest destination: `exchange:` and a name.
const DESTINATION_BYTES_MAX: usize = 9 + 255;
/// The most bytes in the routing key and the properties of a message, apart from its headers.
const PROPERTIES_BYTES_MAX: usize = 4 << 10;
/// Longer metadata values are not a trace context.
const TRACE_BYTES_MAX: usize = 512;

/// The numbers of the protobuf fields that [`decode`] counts.
mod field {
    pub(super) const MESSAGES: u32 = 1;
    pub(super) const ACK: u32 = 4;
    pub(super) const REJECT: u32 = 5;
    pub(super) const PROPERTIES: u32 = 4;
    pub(super) const HEADERS: u32 = 1;
}

/// Decodes a request that has messages. An element of two bytes can take hundreds once it is
/// decoded, so they are counted first.
pub(super) fn decode<M: prost::Message + Default>(received: &Received) -> Result<M, Problem> {
    let (mut elements, mut headers) = (0, 0);
    visit(&received.bytes, &mut |number, message| {
        elements += usize::from(matches!(number, field::MESSAGES | field::ACK | field::REJECT));
        if number != field::MESSAGES {
            return Some(());
        }
        visit(message, &mut |number, properties| {
            if number != field::PROPERTIES {
                return Some(());
            }
            visit(properties, &mut |number, _| {
                headers += usize::from(number == field::HEADERS);
                Some(())
            })
        })
    })
    .ok_or_else(|| frame::malformed(&"it is not valid protobuf"))?;
    for (count, max, what) in
        [(elements, MESSAGES_MAX, "messages"), (headers, HEADERS_MAX, "headers")]
    {
        if count > max {
            return Err(Problem::bad(format!(
                "the request has {count} {what}, but the limit is {max}; split it into several"
            )));
        }
    }
    received.decode()
}

/// Passes the number and the content of each length-delimited field to `see`. Returns `None` if the
/// encoding is invalid.
fn visit(mut bytes: &[u8], see: &mut impl FnMut(u32, &[u8]) -> Option<()>) -> Option<()> {
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
            see(number, bytes.split_off(..length)?)?;
        } else {
            skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
        }
    }
    Some(())
}

/// The trace context in the metadata of a call, as headers.
pub(super) struct Trace(Vec<(&'static str, String)>);

impl Trace {
    pub(super) fn read(metadata: &HeaderMap) -> Self {
        let read = |name: &'static str| {
            let value = metadata.get(name)?.to_str().ok()?;
            (1..=TRACE_BYTES_MAX).contains(&value.len()).then(|| (name, value.to_owned()))
        };
        // A state without a parent means nothing.
        Self([TRACEPARENT, TRACESTATE].into_iter().map_while(read).collect())
    }
}

/// The messages of one request.
pub(super) struct Batch<'a> {
    /// The valid messages, each with its destination and its part of `headers`.
    valid: Vec<(&'a pb::NewMessage, DestinationId, Range<usize>)>,
    headers: Vec<Header<'a>>,
    /// The other messages, by their index in the request.
    pub(super) invalid: Vec<(usize, Problem)>,
}

impl<'a> Batch<'a> {
    /// `default` is the destination of the messages that have none.
    pub(super) fn new(
        session: &mut Session,
        (messages, default): (&'a [pb::NewMessage], &'a str),
        trace: &'a Trace,
    ) -> Self {
        let valid = Vec::with_capacity(messages.len());
        let mut batch = Self { valid, headers: Vec::new(), invalid: Vec::new() };
        let mut last = None;
        for (index, message) in messages.iter().enumerate() {
            let to = if message.to.is_empty() { default } else { message.to.as_str() };
            let place = (to, message.routing_key.as_str());
            let found = check(message, to).and_then(|()| match last {
                Some((same, id)) if same == place => Ok(id),
                _ => Ok(session.destination(destination(place.0, place.1)?)),
            });
            match found {
                Ok(id) => {
                    last = Some((place, id));
                    let headers = batch.add_headers(message, trace);
                    batch.valid.push((message, id, headers));
                }
                Err(problem) => batch.invalid.push((index, problem)),
            }
        }
        batch
    }

    fn add_headers(&mut self, message: &'a pb::NewMessage, trace: &'a Trace) -> Range<usize> {
        let start = self.headers.len();
        for (name, header) in message.properties.iter().flat_map(|it| &it.headers) {
            self.headers.push(Header { name, value: value(header) });
        }
        let is_trace = |header: &Header<'_>| header.name.eq_ignore_ascii_case(TRACEPARENT);
        if !trace.0.is_empty() && !self.headers[start..].iter().any(is_trace) {
            for (name, text) in &trace.0 {
                self.headers.push(Header { name, value: Value::Text(text) });
            }
        }
        start..self.headers.len()
    }

    /// Returns the properties of the valid messages.
    pub(super) fn properties(&self, now_ms: u64) -> Vec<Properties<'_>> {
        let all = self.valid.iter();
        all.map(|(message, _, range)| properties(message, &self.headers[range.clone()], now_ms))
            .collect()
    }

    /// Returns the valid messages, given the result of [`Self::properties`].
    pub(super) fn outgoing<'b>(
        &'b self,
        properties: &'b [Properties<'b>],
        level: ConfirmLevel,
    ) -> Vec<Outgoing<'b>> {
        let pairs = self.valid.iter().zip(properties);
        pairs
            .map(|((message, to, _), properties)| {
                let (payload, is_durable) = (&message.payload[..], !message.transient);
                Outgoing { to: *to, properties, payload, level, is_durable }
            })
            .collect()
    }
}

/// Applies the limits that let every protocol deliver a message.
fn check(message: &pb::NewMessage, to: &str) -> Result<(), Problem> {
    let limits = Limits::DEFAULT;
    if to.len() > DESTINATION_BYTES_MAX {
        return Err(Refusal::BadName.into());
    }
    check_payload(&message.payload)?;
    let mut bytes = message.routing_key.len() + message.dedup_key.len();
    if let Some(it) = &message.properties {
        let texts = [&it.content_type, &it.content_encoding, &it.reply_to, &it.app_id];
        bytes += texts.into_iter().map(String::len).sum::<usize>();
        bytes += it.correlation_id.len() + it.ordering_key.len();
        let sizes = it.headers.iter().map(|(name, header)| match value(header) {
            Value::Text(text) => name.len() + text.len(),
            Value::Bytes(data) => name.len() + data.len(),
            _ => name.len() + size_of::<u64>(),
        });
        for (actual, max, unit) in [
            (it.headers.len(), limits.headers_max, "headers"),
            (sizes.sum(), limits.headers_bytes_max, "bytes of headers"),
        ] {
            if actual > max {
                let fix = "move some of them to the payload";
                let detail =
                    format!("the message has {actual} {unit}, but the limit is {max}; {fix}");
                return Err(Problem::new(Refusal::HeadersTooLarge, detail));
            }
        }
        if it.headers.keys().any(|name| !(1..=usize::from(u8::MAX)).contains(&name.len())) {
            return Err(Problem::bad("the name of a header must have 1 to 255 bytes"));
        }
    }
    if bytes > PROPERTIES_BYTES_MAX {
        return Err(Problem::bad(format!(
            "the keys and properties of the message have {bytes} bytes, but the limit is \
             {PROPERTIES_BYTES_MAX}; move large values to headers or to the payload"
        )));
    }
    Ok(())
}

fn value(header: &pb::HeaderValue) -> Value<'_> {
    match &header.kind {
        None => Value::Null,
        Some(Kind::Text(value)) => Value::Text(value),
        Some(Kind::Integer(value)) => Value::Int(*value),
        Some(Kind::Number(value)) => Value::Float(*value),
        Some(Kind::Boolean(value)) => Value::Bool(*value),
        Some(Kind::Binary(value)) => Value::Bytes(value),
        Some(Kind::TimeMs(value)) => Value::Time(*value),
    }
}

fn properties<'a>(
    message: &'a pb::NewMessage,
    headers: &'a [Header<'a>],
    now_ms: u64,
) -> Properties<'a> {
    let text = |text: &'a str| (!text.is_empty()).then_some(text);
    let (delay_ms, deliver_at_ms) = match message.schedule {
        Some(Schedule::DelayMs(delay_ms)) => (Some(delay_ms), None),
        Some(Schedule::DeliverAtMs(time_ms)) => (None, Some(time_ms)),
        None => (None, None),
    };
    let mut all = Properties {
        headers,
        deliver_at_ms,
        dedup_key: text(&message.dedup_key).map(str::as_bytes),
        ..Properties::default()
    };
    if let Some(given) = &message.properties {
        all.content_type = text(&given.content_type);
        all.content_encoding = text(&given.content_encoding);
        all.correlation_id = Some(&given.correlation_id[..]).filter(|id| !id.is_empty());
        all.reply_to = text(&given.reply_to);
        all.app_id = text(&given.app_id);
        all.timestamp_ms = given.timestamp_ms;
        all.priority = given.priority.map(|it| property::priority(it.into()));
        all.ordering_key = text(&given.ordering_key).map(str::as_bytes);
    }
    Timing { ttl_ms: message.ttl_ms, delay_ms }.apply(all, now_ms)
}
