//! Translates the properties of a published message into the broker's.
//!
//! Every protocol sees the broker's headers. There, a nested table is JSON, and a property that
//! only AMQP has is a header whose name begins with `amqp-`. Whatever these would not reproduce
//! exactly is also stored as it was sent, in the [`AmqpExtension`]. `delivery.rs` translates back.

use super::arguments::object;
use super::death::HOPS;
use super::problem::Problem;
use super::publish::REPLY_TO;
use courant::convert::properties::{Describe, Draft, Timing};
use courant::{AmqpExtension, DEAD_LETTER_HEADERS, Value};
use courant_wire::amqp::ContentHeader;
use courant_wire::amqp::{Basic, Field, NOT_UTF8, RawProperties, Table, TableWriter};
use courant_wire::binary::Property;
use std::slice::Iter;

/// Due messages are found by a timer, so a shorter TTL would expire before any delivery.
const DUE_TTL_MS_MIN: u64 = 250;

/// The delivery mode of a persistent message.
pub(super) const PERSISTENT: u8 = 2;

/// The headers in which other protocols see AMQP-only properties.
pub(super) const MESSAGE_ID: &str = "amqp-message-id";
pub(super) const TYPE: &str = "amqp-type";
pub(super) const CLUSTER_ID: &str = "amqp-cluster-id";
/// Headers that list additional routing keys. `BCC` is hidden from consumers.
const COPY: &str = "CC";
const BLIND_COPY: &str = "BCC";
/// The name that `RabbitMQ`'s deduplication plugin uses for the deduplication key.
pub(super) const DEDUP_HEADER: &str = "x-deduplication-header";

/// The properties of a published message, translated for the broker.
#[derive(Debug)]
pub(crate) struct PublishProperties<'a> {
    basic: Basic<'a>,
    /// The table and array values among the headers, as JSON, in order.
    nested: Vec<String>,
    extension: Vec<u8>,
    reply_to: Option<String>,
    timing: Timing,
}

impl<'a> PublishProperties<'a> {
    /// Translates properties. `header` is the payload of the frame from which `basic` was read.
    /// `reply_address` replaces the `reply_to` property.
    pub(crate) fn read(
        basic: Basic<'a>,
        header: &[u8],
        reply_address: Option<&str>,
    ) -> Result<Self, Problem> {
        let (mut extension, mut nested, mut delay_ms) = (Vec::new(), Vec::new(), None);
        for (name, field) in shared(basic.headers.unwrap_or_default()) {
            if matches!(field, Field::List(_) | Field::Table(_)) {
                nested.push(json(field).to_string());
            } else if name == AmqpExtension::DELAY_HEADER {
                delay_ms = AmqpExtension::delay_ms(value_of(field)).map(i64::unsigned_abs);
            }
        }
        let ttl_ms = basic.expiration.map(|text| {
            AmqpExtension::put(&mut extension, AmqpExtension::EXPIRATION, text.as_bytes());
            let ttl_ms: Option<u64> = text.parse().ok().or((text == "-0").then_some(0));
            // The time to live starts when the message is due.
            let from_now = |ttl_ms: u64| {
                delay_ms.map_or(ttl_ms, |ms| ms.saturating_add(ttl_ms.max(DUE_TTL_MS_MIN)))
            };
            ttl_ms.map(from_now).ok_or_else(|| {
                let text = format!(
                    "invalid expiration '{text}': it must be a whole number of milliseconds"
                );
                Problem::precondition(text)
            })
        });
        let timing = Timing { ttl_ms: ttl_ms.transpose()?, delay_ms };
        if basic.delivery_mode == Some(1) {
            AmqpExtension::put(&mut extension, AmqpExtension::TRANSIENT, &[]);
        }
        if let Some(headers) = basic.headers.filter(|headers| !is_reproduced(*headers)) {
            keep_headers(&mut extension, headers);
        }
        keep_properties(&mut extension, &basic, header)?;
        let reply_to = reply_address.or(basic.reply_to).map(|name| format!("queue:{name}"));
        Ok(Self { basic, nested, extension, reply_to, timing })
    }
}

impl Describe for PublishProperties<'_> {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        let (basic, mut nested) = (&self.basic, self.nested.iter());
        for (name, field) in shared(basic.headers.unwrap_or_default()) {
            draft.add_header(name, value_or_nested(field, &mut nested));
        }
        let Basic { message_id, kind, cluster_id, .. } = *basic;
        for (name, text) in [(MESSAGE_ID, message_id), (TYPE, kind), (CLUSTER_ID, cluster_id)] {
            if let Some(text) = text {
                draft.add_header(name, Value::Text(text));
            }
        }
        draft.set_some(draft.text_header(DEDUP_HEADER).map(str::as_bytes), Property::DedupKey);
        draft.set_from_headers(|row| row.amqp);
        draft.set_some(basic.content_type, Property::ContentType);
        draft.set_some(basic.content_encoding, Property::ContentEncoding);
        draft.set_some(basic.correlation_id, Property::CorrelationId);
        draft.set_some(self.reply_to.as_deref(), Property::ReplyTo);
        draft.set_some(basic.priority, Property::Priority);
        draft.set_some(self.timing.ttl_ms, Property::TimeToLive);
        draft.set_some(self.timing.delay_ms, Property::Delay);
        draft.set_some(basic.timestamp.map(|s| s.saturating_mul(1000)), Property::Timestamp);
        draft.set_some(basic.app_id, Property::AppId);
        draft.set_some(basic.user_id, Property::UserId);
        draft.set_extension(AmqpExtension::PROTOCOL, &self.extension);
    }
}

/// Returns the additional routing keys in the `CC` and `BCC` headers.
pub(crate) fn copies<'a>(basic: &Basic<'a>) -> Result<Vec<&'a [u8]>, Problem> {
    let mut keys = Vec::new();
    let headers = basic.headers.unwrap_or_default();
    for name in [COPY, BLIND_COPY] {
        let wrong = || {
            let text =
                format!("unsupported type for header {name}: it must be an array of strings");
            Problem::precondition(text)
        };
        match headers.get(name) {
            None => {}
            Some(Field::List(list)) => {
                // RabbitMQ ignores the entries that are not strings, such as nulls.
                for key in list.iter() {
                    if let Field::Text(key) = key {
                        keys.push(key);
                    }
                }
            }
            Some(_) => return Err(wrong()),
        }
    }
    Ok(keys)
}

/// Returns the headers that consumers of other protocols see.
fn shared(headers: Table<'_>) -> impl Iterator<Item = (&str, Field<'_>)> {
    headers
        .iter()
        .filter(|(name, _)| ![BLIND_COPY, MESSAGE_ID, TYPE, CLUSTER_ID, HOPS].contains(name))
}

/// Returns true if the broker's headers reproduce a table, also after dead-lettering.
fn is_reproduced(headers: Table<'_>) -> bool {
    let is_plain = |name| name != NOT_UTF8 && !DEAD_LETTER_HEADERS.contains(&name);
    let plain = shared(headers).filter(|(name, field)| is_plain(name) && comes_back(*field));
    !headers.is_empty() && plain.count() == headers.iter().count()
}

/// Returns the encoded fields of the headers that consumers see.
fn without_blind_copies(headers: Table<'_>) -> Vec<u8> {
    let mut table = Vec::new();
    TableWriter::write(&mut table, |table| {
        for (name, field) in headers.entries().filter(|(name, _)| *name != BLIND_COPY.as_bytes()) {
            table.add_entry(name, field);
        }
    });
    // The written table begins with its length.
    table.drain(..4);
    table
}

/// Returns the payload of the header frame for a returned message, which has the headers and the
/// reply address that a consumer would have seen.
pub(super) fn returned_header(header: &[u8], reply_address: Option<&str>) -> Option<Vec<u8>> {
    let mut content = ContentHeader::read(header).ok()?;
    let fields = content.basic.headers.map(without_blind_copies);
    let headers = fields.as_deref().map(Table::new).transpose().ok()?;
    let reply_to = reply_address.filter(|_| content.basic.reply_to == Some(REPLY_TO));
    content.basic = Basic { headers, reply_to, ..Basic::default() };
    let mut frame = Vec::new();
    content.write(&mut frame, 0);
    // A frame has 7 bytes before its payload.
    let changed = RawProperties::read(frame.get(7 + RawProperties::OFFSET..)?).ok()?;
    let (start, properties) = header.split_at_checked(RawProperties::OFFSET)?;
    let mut payload = start.to_vec();
    changed.or(RawProperties::read(properties).ok()?).write(&mut payload);
    Some(payload)
}

/// Adds the headers, as they were sent, and the further routing keys to an extension.
fn keep_headers(extension: &mut Vec<u8>, headers: Table<'_>) {
    AmqpExtension::put(extension, AmqpExtension::HEADERS, &without_blind_copies(headers));
    for (name, tag) in
        [(COPY, AmqpExtension::COPY_KEY), (BLIND_COPY, AmqpExtension::BLIND_COPY_KEY)]
    {
        let Some(Field::List(keys)) = headers.get(name) else { continue };
        for key in keys.iter() {
            if let Field::Text(key) = key {
                AmqpExtension::put(extension, tag, key);
            }
        }
    }
}

/// Adds the encoded properties to an extension, if the broker's would not reproduce them.
fn keep_properties(
    extension: &mut Vec<u8>,
    basic: &Basic<'_>,
    header: &[u8],
) -> Result<(), Problem> {
    let Basic {
        content_type,
        content_encoding,
        reply_to,
        message_id,
        kind,
        app_id,
        cluster_id,
        ..
    } = *basic;
    let texts = [content_type, content_encoding, reply_to, message_id, kind, app_id, cluster_id];
    if !texts.contains(&Some(NOT_UTF8))
        && matches!(basic.delivery_mode, None | Some(1 | PERSISTENT))
        && basic.timestamp.is_none_or(|seconds| seconds.checked_mul(1000).is_some())
    {
        return Ok(());
    }
    let mut raw = RawProperties::read(header.get(RawProperties::OFFSET..).unwrap_or_default())?;
    // The broker changes these.
    raw.remove(RawProperties::HEADERS);
    raw.remove(RawProperties::EXPIRATION);
    if reply_to != Some(NOT_UTF8) {
        raw.remove(RawProperties::REPLY_TO);
    }
    let mut bytes = Vec::new();
    raw.write(&mut bytes);
    AmqpExtension::put(extension, AmqpExtension::PROPERTIES, &bytes);
    Ok(())
}

/// Returns true if a field survives conversion to a broker header and back unchanged.
fn comes_back(field: Field<'_>) -> bool {
    match field {
        Field::Void | Field::Bool(_) | Field::Double(_) | Field::Bytes(_) => true,
        Field::Text(bytes) => std::str::from_utf8(bytes).is_ok(),
        Field::Int(kind, number) => kind == int(number),
        Field::Time(seconds) => seconds.checked_mul(1000).is_some(),
        _ => false,
    }
}

/// Returns the AMQP field type for an integer that another protocol published.
fn int(number: i64) -> u8 {
    if i32::try_from(number).is_ok() { b'I' } else { b'l' }
}

/// Converts a field. A list or a table becomes the next of the JSON texts in `nested`.
#[inline]
pub(super) fn value_or_nested<'a>(field: Field<'a>, nested: &mut Iter<'a, String>) -> Value<'a> {
    match field {
        Field::List(_) | Field::Table(_) => Value::Text(nested.next().map_or("", String::as_str)),
        field => value_of(field),
    }
}

/// Converts a field to a header value. Returns `None` for a table or an array.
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

pub(super) fn field_of(value: Value<'_>) -> Field<'_> {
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

/// Converts a field to JSON.
pub(crate) fn json(field: Field<'_>) -> serde_json::Value {
    match field {
        Field::List(list) => list.iter().map(json).collect(),
        Field::Table(table) => object(table).into(),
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
