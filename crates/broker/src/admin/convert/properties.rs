//! Converts between the properties of `courant_wire::property` and those of the broker.

use crate::clock::{EngineTime, Now, WallTime};
use crate::stats::span::TRACEPARENT;
use courant_engine::{Header, Properties, Value};
use courant_wire::binary::{self, Property, Tag};
use courant_wire::envelope::Envelope;
use courant_wire::property::{Carrier, Row, Scalar, TABLE};

/// The properties of a message as an adapter has read them.
pub trait Describe: Sync {
    /// Passes each of them to a draft.
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>);
}

/// The times of a message. Durations start when the broker admits it, so a wait does not use up its
/// time to live.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    /// The time to live.
    pub ttl_ms: Option<u64>,
    /// The delay before the first delivery.
    pub delay_ms: Option<u64>,
}

impl Timing {
    /// Returns the properties of a draft with the deadline and the delivery time in engine time.
    /// Only a message with a delivery time needs both `clocks`.
    pub fn apply(
        self,
        properties: Properties<'_>,
        now: EngineTime,
        clocks: impl FnOnce() -> Now,
    ) -> Properties<'_> {
        let from_now = |ms: u64| now.0.saturating_add(ms);
        let given_ms = properties.deliver_at_ms.map(|ms| clocks().to_engine(WallTime(ms)).0);
        Properties {
            deadline_ms: self.ttl_ms.map(from_now),
            deliver_at_ms: self.delay_ms.map(from_now).or(given_ms),
            ..properties
        }
    }
}

/// Collects the properties of one message. The headers of a batch share one list.
#[derive(Debug)]
pub struct Draft<'a, 'h> {
    /// All properties except the headers and the durations. The delivery time is still wall time.
    pub properties: Properties<'a>,
    /// The durations.
    pub timing: Timing,
    /// The headers of the batch, which end with those of this message.
    pub headers: &'h mut Vec<Header<'a>>,
    first_header: usize,
}

impl<'a, 'h> Draft<'a, 'h> {
    /// Collects the properties of a message, and appends its headers to `headers`.
    #[inline]
    pub fn of(described: &'a impl Describe, headers: &'h mut Vec<Header<'a>>) -> Self {
        let (timing, first_header) = (Timing::default(), headers.len());
        let mut draft = Self { properties: Properties::NONE, timing, headers, first_header };
        described.describe(&mut draft);
        draft
    }

    /// Sets a property, or adds a header.
    #[inline]
    pub fn set(&mut self, property: Property<'a>) {
        let all = &mut self.properties;
        match property {
            Property::Header(header) => self.add_header(header.name, value_in(header.value)),
            Property::ContentType(text) => all.content_type = Some(text),
            Property::ContentEncoding(text) => all.content_encoding = Some(text),
            Property::CorrelationId(bytes) => all.correlation_id = Some(bytes),
            Property::ReplyTo(text) => all.reply_to = Some(text),
            Property::Timestamp(time_ms) => all.timestamp_ms = Some(time_ms),
            Property::AppId(text) => all.app_id = Some(text),
            Property::UserId(text) => all.user_id = Some(text),
            Property::TimeToLive(ms) => self.timing.ttl_ms = Some(ms),
            Property::Delay(ms) => self.timing.delay_ms = Some(ms),
            Property::DeliverAt(time_ms) => {
                (all.deliver_at_ms, self.timing.delay_ms) = (Some(time_ms), None);
            }
            Property::Priority(priority) => all.priority = Some(priority),
            Property::OrderingKey(key) => all.ordering_key = Some(key),
            Property::DedupKey(key) => all.dedup_key = Some(key),
        }
    }

    /// Sets a property if the message has it.
    #[inline]
    pub fn set_some<V>(&mut self, value: Option<V>, name: impl FnOnce(V) -> Property<'a>) {
        if let Some(value) = value {
            self.set(name(value));
        }
    }

    /// Adds a header.
    #[inline]
    pub fn add_header(&mut self, name: &'a str, value: Value<'a>) {
        self.headers.push(Header { name, value });
    }

    /// Sets the properties that a protocol carries in headers, from those that have been added. A
    /// value of the wrong form is only a header.
    pub fn set_from_headers(&mut self, carrier: impl Fn(&Row) -> Carrier) {
        if self.headers.len() == self.first_header {
            return;
        }
        for row in TABLE {
            if let Carrier::Header(name) = carrier(row) {
                let property = self.text_header(name).and_then(|text| row.parse(text.as_bytes()));
                self.set_some(property, |property| property);
            }
        }
    }

    /// Returns the value of this message's first header with a name, if that is text.
    pub fn text_header(&self, name: &str) -> Option<&'a str> {
        match self.headers[self.first_header..].iter().find(|it| it.name == name)?.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Sets the data that only one protocol understands, unless it is empty.
    pub fn set_extension(&mut self, protocol: u8, bytes: &'a [u8]) {
        self.properties.extension = (!bytes.is_empty()).then_some((protocol, bytes));
    }
}

impl Describe for binary::Properties<'_> {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        self.iter().for_each(|property| draft.set(property));
    }
}

impl Describe for Envelope {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        self.properties().for_each(|property| draft.set(property));
    }
}

impl<D: Describe> Describe for &D {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        D::describe(self, draft);
    }
}

/// Returns the properties of one message. `headers` is empty storage for its headers.
pub fn properties_of<'s>(
    described: Option<&'s impl Describe>,
    headers: &'s mut Vec<Header<'s>>,
    now: Now,
) -> Properties<'s> {
    let Some(described) = described else { return Properties::NONE };
    let Draft { properties, timing, headers, .. } = Draft::of(described, headers);
    Properties { headers, ..timing.apply(properties, now.engine(), || now) }
}

/// Returns a property that consumers receive. They get neither a time to live nor a delay.
#[inline]
pub fn delivered<'a>(all: &Properties<'a>, tag: Tag) -> Option<Property<'a>> {
    match tag {
        Tag::Header | Tag::TimeToLive | Tag::Delay | Tag::DeliverAt => None,
        Tag::ContentType => all.content_type.map(Property::ContentType),
        Tag::ContentEncoding => all.content_encoding.map(Property::ContentEncoding),
        Tag::CorrelationId => all.correlation_id.map(Property::CorrelationId),
        Tag::ReplyTo => all.reply_to.map(Property::ReplyTo),
        Tag::Timestamp => all.timestamp_ms.map(Property::Timestamp),
        Tag::AppId => all.app_id.map(Property::AppId),
        Tag::UserId => all.user_id.map(Property::UserId),
        Tag::Priority => all.priority.map(Property::Priority),
        Tag::OrderingKey => all.ordering_key.map(Property::OrderingKey),
        Tag::DedupKey => all.dedup_key.map(Property::DedupKey),
    }
}

/// Returns the headers, and then the other properties that consumers receive.
#[inline]
pub fn all_delivered<'a>(all: &Properties<'a>) -> impl Iterator<Item = Property<'a>> {
    let header = |Header { name, value }| binary::Header { name, value: value_out(value) };
    let headers = all.headers.iter().copied().chain(trace_header(all)).map(header);
    headers.map(Property::Header).chain(Tag::ALL.into_iter().filter_map(|tag| delivered(all, tag)))
}

/// Returns the rows and the values of all properties that consumers receive.
#[inline]
pub fn delivered_rows<'a>(
    all: &Properties<'a>,
) -> impl Iterator<Item = (&'static Row, Scalar<'a>)> {
    TABLE.iter().filter_map(|row| Some((row, Scalar::of(delivered(all, row.tag)?)?)))
}

/// Returns the trace context that an embedding program has set, as the header that clients expect.
pub fn trace_header<'a>(properties: &Properties<'a>) -> Option<Header<'a>> {
    Some(Header { name: TRACEPARENT, value: Value::Text(properties.trace?) })
}

/// Converts the value of a header for the broker.
#[inline]
pub fn value_in(value: binary::Value<'_>) -> Value<'_> {
    match value {
        binary::Value::Null => Value::Null,
        binary::Value::Bool(value) => Value::Bool(value),
        binary::Value::Int(value) => Value::Int(value),
        binary::Value::Float(value) => Value::Float(value),
        binary::Value::Text(value) => Value::Text(value),
        binary::Value::Bytes(value) => Value::Bytes(value),
        binary::Value::Time(value) => Value::Time(value),
    }
}

/// Converts the value of a header for a client.
#[inline]
pub fn value_out(value: Value<'_>) -> binary::Value<'_> {
    match value {
        Value::Null => binary::Value::Null,
        Value::Bool(value) => binary::Value::Bool(value),
        Value::Int(value) => binary::Value::Int(value),
        Value::Float(value) => binary::Value::Float(value),
        Value::Text(value) => binary::Value::Text(value),
        Value::Bytes(value) => binary::Value::Bytes(value),
        Value::Time(value) => binary::Value::Time(value),
    }
}
