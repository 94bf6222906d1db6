//! The envelope that precedes the payload in a message's body: exchange, routing key and
//! properties.
//!
//! ```text
//!  ┌───────┬────────────┬──────────┬─────────┬─────┬──────────────────────────┬─────────┐
//!  │ flags │ exchange # │ exchange │ key #   │ key │ properties # u32 │ props │ payload │
//!  │ u8    │ u8         │          │ u8      │     │   only if flag 1         │         │
//!  └───────┴────────────┴──────────┴─────────┴─────┴──────────────────────────┴─────────┘
//! ```
//!
//! A property consists of a tag (u8), a length (u32) and that many bytes. Unknown tags are
//! preserved and skipped. A header consists of the length of its name (u16), the name, a type (u8)
//! and the value. The publisher is the first property, and consists of the length of the user name
//! (u8), the user name and the client ID.
//!
//! A key of more than 255 bytes is truncated at a character boundary, and the next property holds
//! the full key.
//!
//! A moved message, or a copy on a further shard, has its [`FirstId`] next. [`Properties`] has no
//! field for it, so a publisher cannot set it. The same holds for the details of the failure that
//! has made a dead letter, which follow it.

use courant_engine::{Header, MessageId, Properties, Value};
use courant_storage::crc32c_seeded;

const HAS_PROPERTIES: u8 = 1;
/// The publisher marked the message as not durable.
const IS_TRANSIENT: u8 = 2;
/// An earlier leader may have given the message to live subscribers.
const IS_RESENT: u8 = 4;
/// The properties' total length, plus a tag, a length and up to 8 bytes for each of the 14 single
/// ones.
const FIXED_BYTES_MAX: usize = 4 + 14 * (1 + 4 + 8);
/// The size that a first ID adds to an envelope without other properties.
pub(crate) const FIRST_ID_BYTES_MAX: usize = 4 + 1 + 4 + 15;
/// The protocol number of the extension that marks a result. It has the first seq of the job, and
/// then its deduplication key.
pub(crate) const RESULT_OF: u8 = 3;
/// The size of a header's tag, length, name length and type.
const HEADER_FIXED_BYTES: usize = 1 + 4 + 2 + 1;

/// The tags of properties. A tag is never reused with another meaning.
mod tag {
    pub(super) const CONTENT_TYPE: u8 = 1;
    pub(super) const CONTENT_ENCODING: u8 = 2;
    pub(super) const HEADER: u8 = 3;
    pub(super) const CORRELATION_ID: u8 = 4;
    pub(super) const REPLY_TO: u8 = 5;
    pub(super) const PRIORITY: u8 = 6;
    pub(super) const DEADLINE: u8 = 7;
    pub(super) const DELIVER_AT: u8 = 8;
    pub(super) const DEDUP_KEY: u8 = 9;
    pub(super) const ORDERING_KEY: u8 = 10;
    pub(super) const TIMESTAMP: u8 = 11;
    pub(super) const APP_ID: u8 = 12;
    pub(super) const USER_ID: u8 = 13;
    pub(super) const TRACE: u8 = 14;
    pub(super) const EXTENSION: u8 = 15;
    pub(super) const PUBLISHER: u8 = 16;
    pub(super) const LONG_KEY: u8 = 17;
    pub(super) const FIRST_ID: u8 = 18;
    pub(super) const DETAILS: u8 = 19;
}

/// The identity of a message as it was published, which dead-lettering, moves and redrives keep.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct FirstId {
    /// The ID that was confirmed to the publisher.
    pub id: MessageId,
    /// The [checksum](crate::Message::checksum) that the message had under that ID. Copies of a
    /// dead letter that are dead-lettered again keep their own checksums, so they stay distinct.
    pub checksum: u32,
    /// Whether the broker has ever dead-lettered the message.
    pub(crate) was_dead_lettered: bool,
}

/// An envelope, borrowed from a body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Envelope<'a> {
    pub(crate) exchange: &'a [u8],
    pub(crate) key: &'a [u8],
    /// The encoded publisher. See [`publisher`].
    pub(crate) publisher: &'a [u8],
    pub(crate) properties: &'a [u8],
    pub(crate) payload: &'a [u8],
    /// Whether the publisher marked the message as not durable.
    pub(crate) is_transient: bool,
    /// Whether an earlier leader may have given the message to live subscribers.
    pub(crate) is_resent: bool,
}

/// Returns the flags of a message that do not follow from its route and properties.
#[inline]
pub(crate) fn flags(is_transient: bool, is_resent: bool) -> u8 {
    (if is_transient { IS_TRANSIENT } else { 0 }) | (if is_resent { IS_RESENT } else { 0 })
}

/// Appends a body, from an envelope that [`encode`] wrote, further [`flags`] and a payload.
#[inline]
pub(crate) fn put_body(out: &mut Vec<u8>, envelope: &[u8], flags: u8, payload: &[u8]) {
    let Some((own_flags, rest)) = envelope.split_first() else { return };
    out.push(own_flags | flags);
    out.extend_from_slice(rest);
    out.extend_from_slice(payload);
}

/// Encodes a publisher for an envelope. The result is empty if both names are.
pub(crate) fn publisher(user: &str, client_id: &str) -> Vec<u8> {
    if user.is_empty() && client_id.is_empty() {
        return Vec::new();
    }
    let user = &user.as_bytes()[..user.len().min(usize::from(u8::MAX))];
    let length = u8::try_from(user.len()).unwrap_or(u8::MAX);
    [&[length], user, client_id.as_bytes()].concat()
}

/// Decodes the user name and client ID. Either may be empty.
pub(crate) fn names_of(publisher: &[u8]) -> (&str, &str) {
    let (user, client_id) = short(publisher).unwrap_or_default();
    let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
    (text(user), text(client_id))
}

/// Writes everything that precedes the payload.
pub(crate) fn encode(
    out: &mut Vec<u8>,
    name: (&[u8], &[u8]),
    publisher: &[u8],
    properties: &Properties<'_>,
) {
    encode_with_id(out, name, publisher, (None, ""), properties);
}

/// Like [`encode`], for a message that may already have an ID and the details of a failure.
pub(crate) fn encode_with_id(
    out: &mut Vec<u8>,
    name: (&[u8], &[u8]),
    publisher: &[u8],
    (first, details): (Option<FirstId>, &str),
    properties: &Properties<'_>,
) {
    let write = |out: &mut Vec<u8>| {
        if let Some(FirstId { id, checksum, was_dead_lettered }) = first {
            let (shard, seq) = (&id.shard.to_le_bytes(), &id.seq.to_le_bytes());
            let checksum = &checksum.to_le_bytes();
            put(out, tag::FIRST_ID, &[shard, seq, checksum, &[was_dead_lettered.into()]]);
            if !details.is_empty() {
                put(out, tag::DETAILS, &[details.as_bytes()]);
            }
        }
        encode_properties(out, properties);
    };
    encode_with(out, name, publisher, (first.is_none() && properties.is_empty(), write));
}

/// Returns the first ID among encoded properties, if they have one.
pub(crate) fn stored_first_id(properties: &[u8]) -> Option<FirstId> {
    let (tag::FIRST_ID, value, _) = property(properties)? else { return None };
    let (shard, rest) = value.split_first_chunk()?;
    let (seq, rest) = rest.split_first_chunk()?;
    let id = MessageId { shard: u16::from_le_bytes(*shard), seq: u64::from_le_bytes(*seq) };
    let (checksum, rest) = rest.split_first_chunk()?;
    Some(FirstId { id, checksum: u32::from_le_bytes(*checksum), was_dead_lettered: rest != [0] })
}

/// Returns the details of a dead letter's last failure, which can be empty.
pub(crate) fn stored_details(properties: &[u8]) -> &str {
    let second = property(properties).and_then(|(.., rest)| property(rest));
    let details = second.filter(|(tag, ..)| *tag == tag::DETAILS);
    details.and_then(|(_, value, _)| std::str::from_utf8(value).ok()).unwrap_or_default()
}

/// Is added to the seq of a job for the first seq of its result. No seq has this bit.
pub(crate) const OF_RESULT: u64 = 1 << 63;

/// Returns the number under which the index finds a body, or 0. A moved message or a copy has the
/// seq of its first ID, and a result has that of its job with [`OF_RESULT`].
#[inline]
pub(crate) fn first_seq(body: &[u8]) -> u64 {
    let envelope = decode(body).filter(|it| !it.properties.is_empty());
    envelope.and_then(|it| stored_first_seq(&it)).unwrap_or(0)
}

fn stored_first_seq(envelope: &Envelope<'_>) -> Option<u64> {
    if let Some(first) = stored_first_id(envelope.properties) {
        return Some(first.id.seq);
    }
    let suffix = courant_wire::admin::RESULTS_SUFFIX.as_bytes();
    (envelope.exchange.is_empty() && envelope.key.ends_with(suffix)).then_some(())?;
    let job = split_properties(envelope.properties, &mut Vec::new()).correlation_id?;
    Some(courant_wire::Handle::parse(job).ok()?.id.seq | OF_RESULT)
}

impl Envelope<'_> {
    pub(crate) fn checksum(&self) -> u32 {
        let parts = [self.exchange, self.key, self.publisher, self.properties, self.payload];
        parts.into_iter().filter(|part| !part.is_empty()).fold(0, crc32c_seeded)
    }

    /// Returns the first ID of the message that currently has this shard and number.
    pub(crate) fn first_id(&self, shard: u16, seq: u64) -> FirstId {
        let id = MessageId { shard, seq };
        let own = || FirstId { id, checksum: self.checksum(), was_dead_lettered: false };
        stored_first_id(self.properties).unwrap_or_else(own)
    }

    /// Appends the body that this was decoded from.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let (start, name) = (out.len(), (self.exchange, self.key));
        let write = |out: &mut Vec<u8>| out.extend_from_slice(self.properties);
        encode_with(out, name, self.publisher, (self.properties.is_empty(), write));
        out[start] |= flags(self.is_transient, self.is_resent);
        out.extend_from_slice(self.payload);
    }
}

#[inline]
fn encode_with(
    out: &mut Vec<u8>,
    (exchange, key): (&[u8], &[u8]),
    publisher: &[u8],
    (has_no_properties, write_properties): (bool, impl FnOnce(&mut Vec<u8>)),
) {
    let is_long = key.len() > usize::from(u8::MAX);
    let plain = has_no_properties && publisher.is_empty() && !is_long;
    out.push(if plain { 0 } else { HAS_PROPERTIES });
    for name in [exchange, if is_long { short_key(key) } else { key }] {
        let length = u8::try_from(name.len()).unwrap_or(u8::MAX);
        out.push(length);
        out.extend_from_slice(&name[..usize::from(length)]);
    }
    if plain {
        return;
    }
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    if !publisher.is_empty() {
        put(out, tag::PUBLISHER, &[publisher]);
    }
    if is_long {
        put(out, tag::LONG_KEY, &[key]);
    }
    write_properties(out);
    let length = u32::try_from(out.len() - at - 4).unwrap_or(u32::MAX);
    out[at..at + 4].copy_from_slice(&length.to_le_bytes());
}

/// Cuts a routing key to 255 bytes, without splitting a UTF-8 character.
#[inline]
pub fn short_key(key: &[u8]) -> &[u8] {
    let max = usize::from(u8::MAX);
    if key.len() <= max {
        return key;
    }
    &key[..std::str::from_utf8(key).map_or(max, |text| text.floor_char_boundary(max))]
}

fn put(out: &mut Vec<u8>, tag: u8, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    out.push(tag);
    out.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// Appends properties in their stored form.
pub fn encode_properties(out: &mut Vec<u8>, properties: &Properties<'_>) {
    let texts = [
        (tag::CONTENT_TYPE, properties.content_type.map(str::as_bytes)),
        (tag::CONTENT_ENCODING, properties.content_encoding.map(str::as_bytes)),
        (tag::CORRELATION_ID, properties.correlation_id),
        (tag::REPLY_TO, properties.reply_to.map(str::as_bytes)),
        (tag::DEDUP_KEY, properties.dedup_key),
        (tag::ORDERING_KEY, properties.ordering_key),
        (tag::APP_ID, properties.app_id.map(str::as_bytes)),
        (tag::USER_ID, properties.user_id.map(str::as_bytes)),
        (tag::TRACE, properties.trace.map(str::as_bytes)),
    ];
    for (tag, bytes) in texts {
        if let Some(bytes) = bytes {
            put(out, tag, &[bytes]);
        }
    }
    let numbers = [
        (tag::DEADLINE, properties.deadline_ms),
        (tag::DELIVER_AT, properties.deliver_at_ms),
        (tag::TIMESTAMP, properties.timestamp_ms),
    ];
    for (tag, number) in numbers {
        if let Some(number) = number {
            put(out, tag, &[&number.to_le_bytes()]);
        }
    }
    if let Some(priority) = properties.priority {
        put(out, tag::PRIORITY, &[&[priority]]);
    }
    if let Some((protocol, bytes)) = properties.extension {
        put(out, tag::EXTENSION, &[&[protocol], bytes]);
    }
    for header in properties.headers {
        encode_header(out, header);
    }
}

/// Returns an upper bound on the encoded size of the properties.
pub(crate) fn properties_bytes_max(properties: &Properties<'_>) -> usize {
    if properties.is_empty() {
        return 0;
    }
    let text = |text: Option<&str>| text.map_or(0, str::len);
    let bytes = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = properties.headers.iter().map(|header| {
        let value = match header.value {
            Value::Text(value) => value.len(),
            Value::Bytes(value) => value.len(),
            _ => size_of::<u64>(),
        };
        HEADER_FIXED_BYTES + header.name.len() + value
    });
    FIXED_BYTES_MAX
        + text(properties.content_type)
        + text(properties.content_encoding)
        + text(properties.reply_to)
        + text(properties.app_id)
        + text(properties.user_id)
        + text(properties.trace)
        + bytes(properties.correlation_id)
        + bytes(properties.dedup_key)
        + bytes(properties.ordering_key)
        + properties.extension.map_or(0, |(_, bytes)| bytes.len())
        + headers.sum::<usize>()
}

fn encode_header(out: &mut Vec<u8>, header: &Header<'_>) {
    let name = header.name.as_bytes();
    let name_length = u16::try_from(name.len()).unwrap_or(u16::MAX).to_le_bytes();
    let mut write = |kind: u8, value: &[u8]| {
        put(out, tag::HEADER, &[&name_length, name, &[kind], value]);
    };
    match header.value {
        Value::Null => write(0, &[]),
        Value::Bool(value) => write(1, &[u8::from(value)]),
        Value::Int(value) => write(2, &value.to_le_bytes()),
        Value::Float(value) => write(3, &value.to_le_bytes()),
        Value::Text(value) => write(4, value.as_bytes()),
        Value::Bytes(value) => write(5, value),
        Value::Time(value) => write(6, &value.to_le_bytes()),
    }
}

/// Decodes a body. Returns `None` if it was not written by [`encode`].
pub(crate) fn decode(body: &[u8]) -> Option<Envelope<'_>> {
    let (&flags, rest) = body.split_first()?;
    let (is_transient, is_resent) = (flags & IS_TRANSIENT != 0, flags & IS_RESENT != 0);
    let (exchange, rest) = short(rest)?;
    let (key, rest) = short(rest)?;
    if flags & HAS_PROPERTIES == 0 {
        let (publisher, properties, payload) = (&[][..], &[][..], rest);
        return Some(Envelope {
            exchange,
            key,
            publisher,
            properties,
            payload,
            is_transient,
            is_resent,
        });
    }
    let (length, rest) = rest.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (all, payload) = rest.split_at_checked(length)?;
    let (publisher, properties) = match property(all) {
        Some((tag::PUBLISHER, publisher, rest)) => (publisher, rest),
        _ => (&[][..], all),
    };
    let (key, properties) = match property(properties) {
        Some((tag::LONG_KEY, whole, rest)) => (whole, rest),
        _ => (key, properties),
    };
    Some(Envelope { exchange, key, publisher, properties, payload, is_transient, is_resent })
}

fn short(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(length))
}

/// Decodes the properties. The headers are stored in `headers`, which is cleared first.
pub(crate) fn decode_properties<'a>(
    bytes: &'a [u8],
    headers: &'a mut Vec<Header<'a>>,
) -> Properties<'a> {
    headers.clear();
    let properties = split_properties(bytes, headers);
    Properties { headers, ..properties }
}

/// Decodes the result of [`encode_properties`]. The headers are appended to `headers` instead.
#[inline]
pub fn split_properties<'a>(mut bytes: &'a [u8], headers: &mut Vec<Header<'a>>) -> Properties<'a> {
    let mut properties = Properties::default();
    while let Some((tag, value, rest)) = property(bytes) {
        bytes = rest;
        let text = || std::str::from_utf8(value).ok();
        let number = || value.first_chunk().map(|chunk| u64::from_le_bytes(*chunk));
        match tag {
            tag::CONTENT_TYPE => properties.content_type = text(),
            tag::CONTENT_ENCODING => properties.content_encoding = text(),
            tag::HEADER => headers.extend(decode_header(value)),
            tag::CORRELATION_ID => properties.correlation_id = Some(value),
            tag::REPLY_TO => properties.reply_to = text(),
            tag::PRIORITY => properties.priority = value.first().copied(),
            tag::DEADLINE => properties.deadline_ms = number(),
            tag::DELIVER_AT => properties.deliver_at_ms = number(),
            tag::DEDUP_KEY => properties.dedup_key = Some(value),
            tag::ORDERING_KEY => properties.ordering_key = Some(value),
            tag::TIMESTAMP => properties.timestamp_ms = number(),
            tag::APP_ID => properties.app_id = text(),
            tag::USER_ID => properties.user_id = text(),
            tag::TRACE => properties.trace = text(),
            tag::EXTENSION => {
                properties.extension = value.split_first().map(|(first, rest)| (*first, rest));
            }
            _ => {}
        }
    }
    properties
}

fn property(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = bytes.split_first()?;
    let (length, rest) = rest.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (value, rest) = rest.split_at_checked(length)?;
    Some((tag, value, rest))
}

fn decode_header(bytes: &[u8]) -> Option<Header<'_>> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    let (name, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
    let (&kind, value) = rest.split_first()?;
    let eight = || value.first_chunk::<8>().copied();
    let value = match kind {
        0 => Value::Null,
        1 => Value::Bool(*value.first()? != 0),
        2 => Value::Int(i64::from_le_bytes(eight()?)),
        3 => Value::Float(f64::from_le_bytes(eight()?)),
        4 => Value::Text(std::str::from_utf8(value).ok()?),
        5 => Value::Bytes(value),
        6 => Value::Time(u64::from_le_bytes(eight()?)),
        _ => return None,
    };
    Some(Header { name: std::str::from_utf8(name).ok()?, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_comes_back() {
        let headers = [
            Header { name: "a", value: Value::Text("1") },
            Header { name: "a", value: Value::Int(-2) },
            Header { name: "b", value: Value::Bytes(&[0xff]) },
            Header { name: "c", value: Value::Null },
            Header { name: "d", value: Value::Float(0.5) },
            Header { name: "e", value: Value::Bool(true) },
            Header { name: "f", value: Value::Time(9) },
        ];
        let properties = Properties {
            content_type: Some("text/plain"),
            content_encoding: Some("gzip"),
            headers: &headers,
            correlation_id: Some(&[1, 2]),
            reply_to: Some("r"),
            priority: Some(9),
            deadline_ms: Some(1),
            deliver_at_ms: Some(2),
            dedup_key: Some(b"d"),
            ordering_key: Some(b"o"),
            timestamp_ms: Some(3),
            app_id: Some("app"),
            user_id: Some("me"),
            trace: Some("00-aa-bb-01"),
            extension: Some((1, b"x")),
        };
        let mut body = Vec::new();
        encode(&mut body, (b"ex", b"key"), &publisher("me", "worker"), &properties);
        body.extend_from_slice(b"payload");
        let envelope = decode(&body).expect("an envelope");
        assert_eq!((envelope.exchange, envelope.key), (&b"ex"[..], &b"key"[..]));
        assert_eq!(names_of(envelope.publisher), ("me", "worker"));
        assert_eq!(envelope.payload, b"payload");
        let mut room = Vec::new();
        assert_eq!(decode_properties(envelope.properties, &mut room), properties);
    }

    #[test]
    fn a_long_key_comes_back_whole() {
        let key = "é".repeat(200);
        assert_eq!(short_key(key.as_bytes()).len(), 254);
        for client_id in ["", "w"] {
            let mut body = Vec::new();
            encode(&mut body, (b"x", key.as_bytes()), &publisher("", client_id), &Properties::NONE);
            let envelope = decode(&body).expect("an envelope");
            assert_eq!((envelope.key, envelope.properties), (key.as_bytes(), &[][..]));
        }
    }

    #[test]
    fn most_messages_cost_little() {
        let mut body = Vec::new();
        encode(&mut body, (b"", b"orders"), &publisher("", ""), &Properties::default());
        assert_eq!(body.len(), 3 + 6);
        assert!(decode(&body).is_some_and(|envelope| envelope.payload.is_empty()));
        body.clear();
        encode(&mut body, (b"", b"orders"), &publisher("", "w"), &Properties::default());
        let envelope = decode(&body).expect("an envelope");
        assert_eq!((names_of(envelope.publisher), envelope.properties), (("", "w"), &[][..]));
        assert!(decode(&[]).is_none() && decode(&[0, 9, 1]).is_none());
    }
}
