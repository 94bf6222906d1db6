//! Encodes deliveries for the binary protocol, and converts message properties in both directions.

use crate::publish::{trace_header, value_in, value_out};
use courant::limits::NAME_BYTES_MAX;
use courant::persistent::short_key;
use courant::{Header, Lease, Message, Properties, Value};
use courant_wire::binary::{self, DeliveryHead, Property, reply};
use courant_wire::{Handle, MessageId};

/// Writes one delivery into an open DELIVER.
pub(super) fn write_delivery(out: &mut Vec<u8>, message: &Message<'_>, is_plain: bool) {
    let id = MessageId { shard: message.id.shard, seq: message.id.seq };
    let lease = (message.lease != Lease::NONE).then_some(message.lease.0);
    let Message { attempt, is_suspect, payload, .. } = *message;
    let head = DeliveryHead { handle: Handle { id, lease }, attempt, is_suspect };
    if is_plain && !message.has_properties() {
        reply::delivery(out, &head, payload);
        return;
    }
    let mut room = Vec::new();
    let properties = message.properties(&mut room);
    let place = (message.exchange, short_key(message.key));
    let write = |out: &mut Vec<u8>| {
        write_properties(out, &properties);
        write_long_key(out, message.key);
    };
    reply::delivery_more(out, &head, place, write, payload);
}

/// Writes a header with the whole routing key if the key's own field cannot hold it.
pub(super) fn write_long_key(out: &mut Vec<u8>, key: &[u8]) {
    if key.len() > NAME_BYTES_MAX {
        let value = value_out(std::str::from_utf8(key).map_or(Value::Bytes(key), Value::Text));
        Property::Header(binary::Header { name: "x-routing-key", value }).write(out);
    }
}

/// Writes what a publisher said beside the payload.
pub(super) fn write_properties(out: &mut Vec<u8>, properties: &Properties<'_>) {
    for Header { name, value } in properties.headers.iter().chain(&trace_header(properties)) {
        // No other door lets a name be empty or longer than the field; a reader could do nothing
        // with it.
        if name.is_empty() || u16::try_from(name.len()).is_err() {
            continue;
        }
        let value = value_out(*value);
        Property::Header(binary::Header { name, value }).write(out);
    }
    let said = [
        properties.content_type.map(Property::ContentType),
        properties.content_encoding.map(Property::ContentEncoding),
        properties.correlation_id.map(Property::CorrelationId),
        properties.reply_to.map(Property::ReplyTo),
        properties.timestamp_ms.map(Property::Timestamp),
        properties.app_id.map(Property::AppId),
        properties.user_id.map(Property::UserId),
        properties.priority.map(Property::Priority),
        properties.ordering_key.map(Property::OrderingKey),
        properties.dedup_key.map(Property::DedupKey),
    ];
    for property in said.iter().flatten() {
        property.write(out);
    }
}

/// What a client says of a message. `headers` has those of this message, in order.
pub(super) fn read_properties<'a>(
    said: &binary::Properties<'a>,
    headers: &'a [Header<'a>],
    now_ms: impl Fn() -> u64,
) -> Properties<'a> {
    let mut properties = Properties { headers, ..Properties::default() };
    for property in said.iter() {
        match property {
            Property::ContentType(text) => properties.content_type = Some(text),
            Property::ContentEncoding(text) => properties.content_encoding = Some(text),
            Property::CorrelationId(bytes) => properties.correlation_id = Some(bytes),
            Property::ReplyTo(text) => properties.reply_to = Some(text),
            Property::Timestamp(time) => properties.timestamp_ms = Some(time),
            Property::AppId(text) => properties.app_id = Some(text),
            Property::TimeToLive(ms) => properties.deadline_ms = Some(now_ms().saturating_add(ms)),
            Property::Delay(ms) => properties.deliver_at_ms = Some(now_ms().saturating_add(ms)),
            Property::DeliverAt(time) => properties.deliver_at_ms = Some(time),
            Property::Priority(priority) => properties.priority = Some(priority),
            Property::OrderingKey(key) => properties.ordering_key = Some(key),
            Property::DedupKey(key) => properties.dedup_key = Some(key),
            // Headers were read before; the decoder takes no user id from a client.
            Property::Header(_) | Property::UserId(_) => {}
        }
    }
    properties
}

/// Adds the headers of a message.
pub(super) fn read_headers<'a>(said: &binary::Properties<'a>, headers: &mut Vec<Header<'a>>) {
    headers.extend(said.iter().filter_map(|property| match property {
        Property::Header(binary::Header { name, value }) => {
            Some(Header { name, value: value_in(value) })
        }
        _ => None,
    }));
}
