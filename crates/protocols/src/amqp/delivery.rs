//! Writes the header and body frames of a delivered message.

use courant::{AmqpExtension, DEAD_LETTER_HEADERS, Message, Properties, Value};
use courant_wire::amqp::{
    Basic, ContentHeader, Field, FrameKind, RawProperties, Table, TableWriter, frame,
};
use courant_wire::binary::Tag;
use courant_wire::property::{Carrier, Scalar};

use super::death::DeathHistory;
use super::message::{CLUSTER_ID, DEDUP_HEADER, MESSAGE_ID, PERSISTENT, TYPE, field_of, value_of};
use courant::convert::properties::delivered_rows;

const TRACE: &str = "traceparent";
const DELIVERY_COUNT: &str = "x-delivery-count";
/// The header with the whole routing key, if that is too long for AMQP.
const WHOLE_KEY: &str = "x-routing-key";
const KEY_BYTES_MAX: usize = 255;

/// Where the frames of a message go.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recipient {
    pub(crate) channel: u16,
    pub(crate) frame_max: usize,
    /// A quorum queue replaces the publisher's `x-delivery-count`.
    pub(crate) is_quorum: bool,
}

/// The parts of the stored extension that a delivery needs.
#[derive(Debug, Default)]
struct Extension<'a> {
    expiration: Option<&'a str>,
    headers: Option<Table<'a>>,
    properties: Option<RawProperties<'a>>,
    is_transient: bool,
}

impl<'a> Extension<'a> {
    fn read(properties: &Properties<'a>) -> Self {
        let mut read = Self::default();
        for (tag, bytes) in AmqpExtension::of(properties).fields() {
            match tag {
                AmqpExtension::EXPIRATION => read.expiration = std::str::from_utf8(bytes).ok(),
                AmqpExtension::HEADERS => read.headers = Table::new(bytes).ok(),
                AmqpExtension::PROPERTIES => read.properties = RawProperties::read(bytes).ok(),
                AmqpExtension::TRANSIENT => read.is_transient = true,
                _ => {}
            }
        }
        read
    }
}

/// Writes the header frame and the body frames of a message. `scratch` is a reusable buffer.
#[inline]
pub(super) fn write_content(
    out: &mut Vec<u8>,
    to: Recipient,
    message: &Message<'_>,
    scratch: &mut Vec<u8>,
) {
    if message.has_properties() || message.attempt > 1 || message.key.len() > KEY_BYTES_MAX {
        write_header(out, to, message, scratch);
    } else {
        let delivery_mode = (!message.is_transient).then_some(PERSISTENT);
        ContentHeader::write_plain(out, to.channel, message.payload.len() as u64, delivery_mode);
    }
    frame::write_body(out, to.channel, message.payload, to.frame_max);
}

/// Writes the header frame of a message. `scratch` is a reusable buffer.
pub(crate) fn write_header(
    out: &mut Vec<u8>,
    to: Recipient,
    message: &Message<'_>,
    scratch: &mut Vec<u8>,
) {
    let mut room = Vec::new();
    // The copy has a shorter lifetime, which the headers can share.
    let message = *message;
    let stored = message.properties(&mut room);
    let own = Extension::read(&stored);
    scratch.clear();
    TableWriter::write(scratch, |table| write_headers(table, to, (&message, &stored, &own)));
    let headers = scratch.get(4..).filter(|bytes| !bytes.is_empty() || own.headers.is_some());
    let text = |name| match stored.headers.iter().find(|header| header.name == name)?.value {
        Value::Text(text) => Some(text),
        _ => None,
    };
    let delivery_mode =
        if message.is_transient { own.is_transient.then_some(1) } else { Some(PERSISTENT) };
    let basic = Basic {
        content_type: stored.content_type,
        content_encoding: stored.content_encoding,
        headers: headers.and_then(|bytes| Table::new(bytes).ok()),
        delivery_mode,
        priority: stored.priority,
        correlation_id: stored.correlation_id,
        reply_to: stored.reply_to.map(|to| to.strip_prefix("queue:").unwrap_or(to)),
        expiration: own.expiration.filter(|_| stored.deadline_ms.is_some()),
        message_id: text(MESSAGE_ID),
        timestamp: stored.timestamp_ms.map(|ms| ms / 1000),
        kind: text(TYPE),
        user_id: stored.user_id,
        app_id: stored.app_id,
        cluster_id: text(CLUSTER_ID),
    };
    let header = ContentHeader { body_size: message.payload.len() as u64, basic };
    match own.properties {
        Some(original) => write_with_original(out, to.channel, &header, original),
        None => header.write(out, to.channel),
    }
}

/// Writes a header frame in which the publisher's own bytes replace the translated properties.
#[cold]
fn write_with_original(
    out: &mut Vec<u8>,
    channel: u16,
    header: &ContentHeader<'_>,
    original: RawProperties<'_>,
) {
    let mut translated = Vec::new();
    header.write(&mut translated, channel);
    let frame::Read::Frame(translated) = frame::read(&translated, usize::MAX) else { return };
    let (start, rest) = translated.payload.split_at(RawProperties::OFFSET);
    frame::write(out, FrameKind::Header, channel, |out| {
        out.extend_from_slice(start);
        original.or(RawProperties::read(rest).unwrap_or_default()).write(out);
    });
}

fn write_headers(
    table: &mut TableWriter<'_>,
    to: Recipient,
    (message, stored, own): (&Message<'_>, &Properties<'_>, &Extension<'_>),
) {
    let past = DeathHistory::read(stored.headers, own.headers);
    let has = |name| stored.headers.iter().any(|header| header.name == name);
    let has_count = message.attempt > 1 || to.is_quorum && has(DELIVERY_COUNT);
    let mut add = |name: &[u8], field: Field<'_>| {
        if past.replaces(name) || has_count && name == DELIVERY_COUNT.as_bytes() {
            return;
        }
        // A negative delay shows that it has been applied, and has no effect if it is republished.
        let is_applied =
            stored.deliver_at_ms.is_some() && name == AmqpExtension::DELAY_HEADER.as_bytes();
        match is_applied.then(|| AmqpExtension::delay_ms(value_of(field))).flatten() {
            Some(delay_ms) => table.add_entry(name, field_of(Value::Int(-delay_ms))),
            None => table.add_entry(name, field),
        };
    };
    if let Some(headers) = own.headers {
        headers.entries().for_each(|(name, field)| add(name, field));
    } else {
        for header in stored.headers {
            let is_history = !past.is_empty() && DEAD_LETTER_HEADERS.contains(&header.name);
            if !is_history && ![MESSAGE_ID, TYPE, CLUSTER_ID].contains(&header.name) {
                add(header.name.as_bytes(), field_of(header.value));
            }
        }
    }
    if !past.is_empty() {
        past.write(table, own.expiration, has);
    }
    if has_count {
        table.add(DELIVERY_COUNT, Field::Int(b'l', i64::from(message.attempt) - 1));
    }
    let carried = delivered_rows(stored).filter_map(|(row, value)| match (row.amqp, value) {
        _ if row.tag == Tag::DedupKey && has(DEDUP_HEADER) => None,
        (Carrier::Header(name), Scalar::Bytes(bytes)) => Some((name, bytes)),
        _ => None,
    });
    let trace = stored.trace.map(|trace| (TRACE, trace.as_bytes()));
    let whole_key = (message.key.len() > KEY_BYTES_MAX).then_some((WHOLE_KEY, message.key));
    for (name, text) in trace.into_iter().chain(carried).chain(whole_key) {
        if !has(name) {
            table.add(name, Field::Text(text));
        }
    }
}
