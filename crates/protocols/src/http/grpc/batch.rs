//! Checks the messages of a request and converts them for the broker.

use super::frame::{self, Received};
use super::pb;
use crate::http::problem::Problem;
use crate::http::v1::publish::{check_payload, destination};
use crate::publish::Batch;
use axum::http::HeaderMap;
use courant::convert::input::check_headers;
use courant::convert::properties::{Describe, Draft};
use courant::span::{TRACEPARENT, TRACESTATE};
use courant::{ConfirmLevel, Header, Outgoing, Properties, Refusal, Session, Value};
use courant_wire::binary::Property;
use courant_wire::property;
use pb::header_value::Kind;
use pb::new_message::Schedule;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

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

/// The messages of a request.
pub(super) struct Messages<'a> {
    pub(super) valid: Batch<'a, (), Described<'a>>,
    /// The index and the error of each of the others, in order.
    pub(super) invalid: Vec<(usize, Problem)>,
}

impl<'a> Messages<'a> {
    /// `default` is the destination of the messages that have none.
    pub(super) fn new(
        session: &mut Session,
        messages: &'a [pb::NewMessage],
        default: &'a str,
        level: ConfirmLevel,
        trace: &'a Trace,
    ) -> Self {
        let (mut valid, mut invalid, mut last) = (Batch::default(), Vec::new(), None);
        for (index, message) in messages.iter().enumerate() {
            let to = if message.to.is_empty() { default } else { message.to.as_str() };
            let place = (to, message.routing_key.as_str());
            let found = check(message, to).and_then(|()| match last {
                Some((same, id)) if same == place => Ok(id),
                _ => Ok(session.destination(destination(place.0, place.1)?)),
            });
            match found {
                Ok(to) => {
                    last = Some((place, to));
                    let (payload, is_durable) = (&message.payload[..], !message.transient);
                    valid.describe_next(Described(message, trace));
                    let properties = &Properties::NONE;
                    valid.push(Outgoing { to, properties, payload, level, is_durable });
                }
                Err(problem) => invalid.push((index, problem)),
            }
        }
        Self { valid, invalid }
    }
}

/// Applies the limits that let every protocol deliver a message.
fn check(message: &pb::NewMessage, to: &str) -> Result<(), Problem> {
    if to.len() > DESTINATION_BYTES_MAX {
        return Err(Refusal::BadName.into());
    }
    check_payload(&message.payload)?;
    let mut bytes = message.routing_key.len() + message.dedup_key.len();
    if let Some(it) = &message.properties {
        let texts = [&it.content_type, &it.content_encoding, &it.reply_to, &it.app_id];
        bytes += texts.into_iter().map(String::len).sum::<usize>();
        bytes += it.correlation_id.len() + it.ordering_key.len();
        check_headers(it.headers.iter().map(|(name, it)| Header { name, value: value(it) }))?;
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

/// A message, and the trace context of its call.
pub(super) struct Described<'a>(&'a pb::NewMessage, &'a Trace);

impl Describe for Described<'_> {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        let (Self(message, Trace(trace)), mut has_trace) = (self, false);
        let text = |text: &'s str| Some(text).filter(|it| !it.is_empty());
        let bytes = |bytes: &'s [u8]| Some(bytes).filter(|it| !it.is_empty());
        if let Some(it) = &message.properties {
            for (name, header) in &it.headers {
                has_trace |= name.eq_ignore_ascii_case(TRACEPARENT);
                draft.add_header(name, value(header));
            }
            draft.set_some(text(&it.content_type), Property::ContentType);
            draft.set_some(text(&it.content_encoding), Property::ContentEncoding);
            draft.set_some(bytes(&it.correlation_id), Property::CorrelationId);
            draft.set_some(text(&it.reply_to), Property::ReplyTo);
            draft.set_some(text(&it.app_id), Property::AppId);
            draft.set_some(it.timestamp_ms, Property::Timestamp);
            draft.set_some(it.priority.map(|it| property::priority(it.into())), Property::Priority);
            draft.set_some(bytes(it.ordering_key.as_bytes()), Property::OrderingKey);
        }
        for (name, value) in trace.iter().filter(|_| !has_trace) {
            draft.add_header(name, Value::Text(value));
        }
        draft.set_some(bytes(message.dedup_key.as_bytes()), Property::DedupKey);
        draft.set_some(message.ttl_ms, Property::TimeToLive);
        draft.set_some(message.schedule, |schedule| match schedule {
            Schedule::DelayMs(ms) => Property::Delay(ms),
            Schedule::DeliverAtMs(time_ms) => Property::DeliverAt(time_ms),
        });
    }
}
