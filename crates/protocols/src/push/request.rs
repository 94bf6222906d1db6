//! Encodes a message as the headers and the body of an HTTP request.
//!
//! Everything that a publisher controls is escaped, and a message header only ever appears under a
//! `courant-` name or as trace context. A message therefore cannot add a header or a request, or
//! replace a header of the broker or the subscription.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use courant::OrderBy as _;
use courant::convert::object::header_value;
use courant::convert::properties::delivered_rows;
use courant::push::{MessageHeaders, PushDefinition};
use courant::span::{TRACEPARENT, TRACESTATE};
use courant::{Header, Message, Properties, Value};
use courant_wire::binary::Tag;
use courant_wire::property::Scalar;
use std::fmt::Write as _;
use std::io::Write as _;

/// The content type of a message that has none.
const CONTENT_TYPE_DEFAULT: &str = "application/octet-stream";
/// The capacity for the headers of a message without properties.
const HEADERS_BYTES: usize = 256;
/// The limit on `courant-headers`. Some servers accept only 8 KiB of headers in total.
const BUNDLE_BYTES_MAX: usize = 4096;
/// The content codings of HTTP. Servers reject anything else, such as the name of a character set.
const CODINGS: &str =
    "gzip br deflate zstd identity compress x-gzip x-compress aes128gcm dcb dcz exi pack200-gzip";

/// The part of a request that depends only on the message: its headers, an empty line and its body.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) bytes: Vec<u8>,
    body_at: usize,
    /// The number and the checksum that complete the `webhook-id`.
    pub(super) number: u64,
    pub(super) checksum: u32,
    /// Whether the headers include `courant-redelivered`.
    pub(super) is_redelivered: bool,
}

impl Content {
    pub(super) fn of(message: &Message<'_>, push: &PushDefinition) -> Self {
        let mut out = Vec::with_capacity(HEADERS_BYTES + message.payload.len());
        let id = courant::convert::id::to_wire(message.id);
        let _ = write!(out, "courant-message-id: {id}\r\ncourant-attempt: {}\r\n", message.attempt);
        if message.attempt > 1 {
            line(&mut out, "courant-redelivered", b"yes");
        } else if message.is_suspect {
            line(&mut out, "courant-redelivered", b"maybe");
        }
        if !message.exchange.is_empty() {
            line(&mut out, "courant-exchange", message.exchange);
            if !message.key.is_empty() {
                line(&mut out, "courant-routing-key", message.key);
            }
        }
        let (message, mut room) = (*message, Vec::new());
        let properties = message.properties(&mut room);
        write_properties(&mut out, &properties, push);
        // Several queues can dead-letter the same message, and those are different events.
        let queue = Value::Text(push.queue.as_deref().unwrap_or_default());
        let is_foreign = |it: &Header<'_>| it.name == "dead-letter-queue" && it.value != queue;
        let (first, is_event) = (message.first_id(), properties.headers.iter().any(is_foreign));
        let checksum = if is_event { message.checksum() } else { first.checksum };
        let is_redelivered = message.attempt > 1 || message.is_suspect;
        Self {
            number: first.id.seq,
            checksum,
            is_redelivered,
            ..Self::with_body(out, message.payload)
        }
    }

    /// Returns the content of a test request.
    pub(super) fn test(number: u64) -> Self {
        let headers = b"courant-test: yes\r\ncontent-type: application/json\r\n";
        Self { number, ..Self::with_body(headers.to_vec(), br#"{"type":"courant.test"}"#) }
    }

    fn with_body(mut bytes: Vec<u8>, body: &[u8]) -> Self {
        let _ = write!(bytes, "content-length: {}\r\n\r\n", body.len());
        let body_at = bytes.len();
        bytes.reserve_exact(body.len());
        bytes.extend_from_slice(body);
        Self { bytes, body_at, ..Self::default() }
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.bytes[self.body_at..]
    }
}

fn write_properties(out: &mut Vec<u8>, properties: &Properties<'_>, push: &PushDefinition) {
    // MQTT 5 and AMQP allow any text as the content type.
    let own = properties.content_type.filter(|it| !it.is_empty());
    let content_type = own.filter(|it| it.contains('/')).or(push.content_type.as_deref()).or(own);
    let is_coding = |name: &str| CODINGS.split(' ').any(|it| it.eq_ignore_ascii_case(name.trim()));
    let is_coded = properties.content_encoding.is_some_and(|it| it.split(',').all(is_coding));
    let encoding = if is_coded { "content-encoding" } else { "courant-content-encoding" };
    line(out, "content-type", content_type.unwrap_or(CONTENT_TYPE_DEFAULT).as_bytes());
    for (row, value) in delivered_rows(properties) {
        let name = match (row.tag, row.header) {
            // An endpoint recognizes a repeated request by `webhook-id`.
            (Tag::ContentType | Tag::DedupKey, _) | (_, None) => continue,
            (Tag::ContentEncoding, _) => encoding,
            (_, Some(name)) => name,
        };
        match value {
            Scalar::Bytes(bytes) => line(out, name, bytes),
            Scalar::Number(_) => line(out, name, value.to_text().as_bytes()),
        }
    }
    let trace = courant::convert::properties::trace_header(properties);
    let mut unsent = [Some(TRACEPARENT), Some(TRACESTATE)];
    let mut bundled = Vec::new();
    for Header { name, value } in trace.iter().chain(properties.headers) {
        let is_it = |it: &mut &str| name.eq_ignore_ascii_case(it);
        if let Some(standard) = unsent.iter_mut().find_map(|it| it.take_if(is_it)) {
            out.extend_from_slice(standard.as_bytes());
        } else if push.message_headers != MessageHeaders::Separate {
            bundled
                .extend((push.message_headers == MessageHeaders::Json).then_some((*name, *value)));
            continue;
        } else {
            out.extend_from_slice(b"courant-header-");
            let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            name.bytes().for_each(|byte| encode(out, byte, is_token(byte)));
        }
        out.extend_from_slice(b": ");
        write_value(out, *value);
        out.extend_from_slice(b"\r\n");
    }
    if !bundled.is_empty() {
        write_bundle(out, &bundled);
    }
}

/// Appends headers as a JSON object in ASCII. If not all of them fit, the longest are omitted.
fn write_bundle(out: &mut Vec<u8>, headers: &[(&str, Value<'_>)]) {
    let mut members: Vec<_> = headers.iter().map(|(name, value)| member(name, *value)).collect();
    let mut by_length: Vec<_> = members.iter_mut().collect();
    by_length.order_by_key(|member| member.len());
    let mut bytes = 1;
    for member in by_length {
        bytes += member.len() + 1;
        if bytes > BUNDLE_BYTES_MAX {
            member.clear();
        }
    }
    members.retain(|member| !member.is_empty());
    let _ = write!(out, "courant-headers: {{{}}}\r\n", members.join(","));
    if members.len() < headers.len() {
        let _ = write!(out, "courant-headers-omitted: {}\r\n", headers.len() - members.len());
    }
}

fn member(name: &str, value: Value<'_>) -> String {
    let value = match value {
        Value::Bytes(bytes) => STANDARD.encode(bytes).into(),
        _ => header_value(&value),
    };
    let mut ascii = String::new();
    for unit in format!("{}:{value}", serde_json::Value::from(name)).encode_utf16() {
        let _ = match u8::try_from(unit) {
            Ok(byte @ ..=b'~') => ascii.write_char(byte.into()),
            _ => write!(ascii, "\\u{unit:04x}"),
        };
    }
    ascii
}

fn write_value(out: &mut Vec<u8>, value: Value<'_>) {
    // Writing to a vector does not fail.
    let _ = match value {
        Value::Null => Ok(()),
        Value::Bool(value) => write!(out, "{value}"),
        Value::Int(value) => write!(out, "{value}"),
        Value::Float(value) => write!(out, "{value:?}"),
        Value::Time(ms) => write!(out, "{ms}"),
        Value::Bytes(bytes) => out.write_all(STANDARD.encode(bytes).as_bytes()),
        Value::Text(text) => return write_text(out, text.as_bytes()),
    };
}

fn line(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    out.extend(name.bytes().map(|byte| byte.to_ascii_lowercase()));
    out.extend_from_slice(b": ");
    write_text(out, value);
    out.extend_from_slice(b"\r\n");
}

/// Appends a value. Spaces at its ends are encoded too, because HTTP would remove them.
fn write_text(out: &mut Vec<u8>, text: &[u8]) {
    for (at, &byte) in text.iter().enumerate() {
        let is_inner_space = byte == b' ' && at > 0 && at + 1 < text.len();
        encode(out, byte, is_inner_space || byte.is_ascii_graphic() && byte != b'%');
    }
}

fn encode(out: &mut Vec<u8>, byte: u8, is_plain: bool) {
    if is_plain {
        out.push(byte);
    } else {
        let _ = write!(out, "%{byte:02X}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(properties: &Properties<'_>) -> String {
        let mut out = Vec::new();
        write_properties(&mut out, properties, &PushDefinition::default());
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn typed_headers_become_text() {
        let headers = [
            ("TraceParent", Value::Text("00-a")),
            ("traceparent", Value::Text("00-b")),
            ("a b", Value::Text(" 5% é\r\n")),
            ("n", Value::Null),
            ("b", Value::Bool(true)),
            ("f", Value::Float(1e300)),
            ("x", Value::Bytes(b"\r\n")),
        ];
        let headers = headers.map(|(name, value)| Header { name, value });
        let expected = "content-type: application/octet-stream\r\ntraceparent: 00-a\r\n\
            courant-header-traceparent: 00-b\r\ncourant-header-a%20b: %205%25 %C3%A9%0D%0A\r\n\
            courant-header-n: \r\ncourant-header-b: true\r\ncourant-header-f: 1e300\r\n\
            courant-header-x: DQo=\r\n";
        assert_eq!(encoded(&Properties { headers: &headers, ..Properties::NONE }), expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn a_message_controls_only_its_own_headers(
            name in "(host|webhook-signature|[\r\n\\x00: aé]){0,4}",
            text in "(\r\n|authorization: x|[\r\n\\x00\t\\x7f\\x85 %a]){0,8}",
            bytes: Vec<u8>,
        ) {
            let headers = [Header { name: &name, value: Value::Text(&text) }];
            let properties = Properties {
                headers: &headers,
                content_type: Some(&text),
                content_encoding: Some(&text),
                correlation_id: Some(&bytes),
                reply_to: Some(&text),
                app_id: Some(&text),
                ordering_key: Some(&bytes),
                trace: Some(&text),
                ..Properties::NONE
            };
            let head = encoded(&properties) + "\r\n";
            let mut parsed = [httparse::EMPTY_HEADER; 16];
            let (length, parsed) =
                httparse::parse_headers(head.as_bytes(), &mut parsed).unwrap().unwrap();
            prop_assert_eq!((length, parsed.len()), (head.len(), 8));
            prop_assert!(head.is_ascii() && parsed[7].name.starts_with("courant-header-"));
        }
    }
}
