//! Reads the properties of a published message from request headers or from JSON.

use super::input::{self, Time};
use super::problem::Problem;
use super::schema;
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use courant::convert::input::{check_headers_and_keys, header};
use courant::convert::properties::{Describe, Draft};
use courant::span::{TRACEPARENT, TRACESTATE};
use courant::{Header, Refusal, Value};
use courant_wire::binary::Tag;
use courant_wire::envelope::Envelope;
use courant_wire::property::{Form, Row, Scalar, TABLE};
use percent_encoding::percent_decode_str;
use serde::de::{self, Deserialize, Deserializer, MapAccess};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use utoipa::openapi::schema::{AdditionalProperties, SchemaType};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

/// The prefix of the request headers that set message properties.
const PREFIX: &str = "courant-";
/// The prefix of the request headers that become message headers.
const HEADER_PREFIX: &str = "courant-header-";
/// The headers that describe the delivery of a webhook, without [`PREFIX`].
const OF_DELIVERY: [&str; 7] =
    ["message-id", "attempt", "redelivered", "exchange", "routing-key", "test", "headers-omitted"];
/// The standard header that makes a request safe to retry.
const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The content type that `curl -d` sends with every body.
const FORM: &str = "application/x-www-form-urlencoded";

/// The fields in JSON.
static FIELDS: LazyLock<Vec<&str>> =
    LazyLock::new(|| rows().map(|row| row.json).chain(["headers", "durable"]).collect());

/// The properties of a message to publish.
#[derive(Debug, Default)]
pub(crate) struct PublishProperties {
    /// Those of the table. It has no headers and no payload.
    pub(crate) named: Envelope,
    pub(crate) headers: BTreeMap<String, serde_json::Value>,
    pub(crate) durable: Option<bool>,
}

/// Returns the properties that HTTP can publish.
fn rows() -> impl Iterator<Item = &'static Row> {
    TABLE.iter().filter(|row| row.header.is_some())
}

/// Returns the name of a property's header without `Courant-`, if it has that prefix.
fn short_header(row: &Row) -> Option<&'static str> {
    row.header?.strip_prefix("Courant-")
}

impl PublishProperties {
    /// Reads the properties in the headers of a request.
    pub(crate) fn read(head: &HeaderMap) -> Result<Self, Problem> {
        let mut all = Self::default();
        // Another broker's webhook percent-encodes names and values.
        let is_mark = |name: &str| matches!(name, "courant-message-id" | "courant-test");
        let is_webhook =
            head.keys().any(|name| is_mark(name.as_str())) && head.contains_key("webhook-id");
        let decoded = |text: &str| {
            let decoded = is_webhook.then(|| percent_decode_str(text).decode_utf8().ok()).flatten();
            decoded.unwrap_or(text.into()).into_owned()
        };
        let text = |name: &str, value: &axum::http::HeaderValue| {
            let text = std::str::from_utf8(value.as_bytes()).map(decoded);
            text.map_err(|_| Problem::about(Refusal::NotUtf8, name))
        };
        for (name, value) in head {
            let name = name.as_str();
            if name == CONTENT_TYPE {
                all.named.content_type =
                    Some(text(name, value)?).filter(|kind| !kind.starts_with(FORM));
            } else if name == CONTENT_ENCODING || name == "courant-content-encoding" {
                all.named.content_encoding = Some(text(name, value)?);
            } else if name == IDEMPOTENCY_KEY {
                all.named.dedup_key = Some(unquoted(text(name, value)?).into_bytes());
            } else if let Some(name) = name.strip_prefix(HEADER_PREFIX) {
                let value = serde_json::Value::String(text(name, value)?);
                all.headers.insert(decoded(name), value);
            } else if name == "courant-headers" {
                let invalid = |_| Problem::bad("the header Courant-Headers must be a JSON object");
                all.headers.append(&mut serde_json::from_slice(value.as_bytes()).map_err(invalid)?);
            } else if let Some(name) = name.strip_prefix(PREFIX)
                && !(is_webhook && OF_DELIVERY.contains(&name))
            {
                let value = text(name, value)?;
                all.set(name, &value)?;
            }
        }
        all.read_trace(head);
        Ok(all)
    }

    /// Adds the trace context of a request, unless the message has its own.
    fn read_trace(&mut self, head: &HeaderMap) {
        // Longer values are not a trace context.
        const VALUE_BYTES_MAX: usize = 512;
        let read = |name| {
            let lines = head.get_all(name).iter().filter_map(|line| line.to_str().ok());
            let value = lines.collect::<Vec<_>>().join(",");
            (1..=VALUE_BYTES_MAX).contains(&value.len()).then_some((name, value))
        };
        if !self.headers.contains_key(TRACEPARENT) {
            // A state without a parent means nothing.
            for (name, value) in [TRACEPARENT, TRACESTATE].into_iter().map_while(read) {
                self.headers.entry(name.to_owned()).or_insert_with(|| value.into());
            }
        }
    }

    /// Sets the property of the header `Courant-NAME`.
    fn set(&mut self, name: &str, value: &str) -> Result<(), Problem> {
        let invalid = |expected: &str| {
            Problem::bad(format!("invalid header Courant-{name}: {value:?} is not {expected}"))
        };
        if name == "durable" {
            self.durable = Some(match &value.to_ascii_lowercase()[..] {
                "yes" | "true" | "1" => true,
                "no" | "false" | "0" => false,
                _ => return Err(invalid("yes or no")),
            });
            return Ok(());
        }
        let is_named =
            |row: &&Row| short_header(row).is_some_and(|it| it.eq_ignore_ascii_case(name));
        let Some(row) = rows().find(is_named) else {
            let known = rows().filter_map(short_header).collect::<Vec<_>>().join(", ");
            return Err(Problem::bad(format!(
                "unknown header Courant-{name}; the Courant- headers are {known}, \
                 Content-Encoding, Durable, Headers, Header-NAME"
            )));
        };
        let (property, expected) = match row.form {
            Form::Duration => {
                let ms = input::duration(value).map(|time| Scalar::Number(Time(time).ms()));
                (ms.and_then(|ms| row.property(ms)), "a duration such as 30s")
            }
            Form::Time => (row.parse(value.as_bytes()), "a time in Unix milliseconds"),
            Form::Priority => (row.parse(value.as_bytes()), "a number from 0 to 255"),
            Form::Text | Form::Bytes => (row.parse(value.as_bytes()), "text"),
        };
        self.named.set(property.ok_or_else(|| invalid(expected))?);
        Ok(())
    }

    /// Returns true if it has a property of the table.
    pub(crate) fn has(&self, tag: Tag) -> bool {
        self.named.properties().any(|property| property.tag() == tag)
    }

    /// Fails if the message has two delivery times, or invalid or oversized headers or keys.
    pub(crate) fn check(&self) -> Result<(), Problem> {
        if self.named.delay.is_some() && self.named.deliver_at.is_some() {
            return Err(Problem::bad("cannot set both delay and deliver_at; remove one of them"));
        }
        self.headers.iter().try_for_each(|(name, value)| header(name, value).map(drop))?;
        let headers = self
            .headers
            .iter()
            .filter_map(|(name, value)| Some(Header { name, value: header(name, value).ok()? }));
        Ok(check_headers_and_keys(headers, &self.named)?)
    }

    /// Reads the value of a property in JSON. Null is the same as omitting it.
    fn read_json<'de, A: MapAccess<'de>>(
        &mut self,
        row: &Row,
        map: &mut A,
    ) -> Result<(), A::Error> {
        #[derive(serde::Deserialize)]
        struct Whole(#[serde(deserialize_with = "input::some_whole")] Option<u64>);

        let text: Option<String>;
        let value = match row.form {
            Form::Text | Form::Bytes => {
                text = map.next_value()?;
                text.as_ref().map(|text| Scalar::Bytes(text.as_bytes()))
            }
            Form::Duration => map.next_value::<Option<Time>>()?.map(|it| Scalar::Number(it.ms())),
            Form::Time | Form::Priority => map.next_value::<Whole>()?.0.map(Scalar::Number),
        };
        if let Some(property) = value.and_then(|value| row.property(value)) {
            self.named.set(property);
        }
        Ok(())
    }
}

impl Describe for PublishProperties {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        for (name, value) in &self.headers {
            draft.add_header(name, header(name, value).unwrap_or(Value::Null));
        }
        self.named.describe(draft);
    }
}

/// Removes the quotes that the IETF draft of `Idempotency-Key` puts around the value.
fn unquoted(text: String) -> String {
    let inner = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    inner.map(str::to_owned).unwrap_or(text)
}

impl<'de> Deserialize<'de> for PublishProperties {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self::default())
    }
}

impl<'de> de::Visitor<'de> for PublishProperties {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut seen = 0_u64;
        while let Some(key) = map.next_key::<String>()? {
            let index = FIELDS.iter().position(|field| *field == key);
            let index = index.ok_or_else(|| de::Error::unknown_field(&key, &FIELDS))?;
            if seen & 1 << index != 0 {
                return Err(de::Error::duplicate_field(FIELDS[index]));
            }
            seen |= 1 << index;
            match rows().nth(index) {
                Some(row) => self.read_json(row, &mut map)?,
                None if key == "headers" => self.headers = map.next_value()?,
                None => self.durable = map.next_value()?,
            }
        }
        Ok(self)
    }
}

impl PartialSchema for PublishProperties {
    fn schema() -> RefOr<Schema> {
        let durable = ObjectBuilder::new()
            .schema_type(SchemaType::from_iter([Type::Boolean, Type::Null]))
            .default(Some(().into()))
            .description(Some(
                "Set this to false to get the confirm before the message is synced to disk. The \
                 message can then be lost in a crash.",
            ));
        let object = ObjectBuilder::new()
            .description(Some("The properties of a message to publish."))
            .additional_properties(Some(AdditionalProperties::FreeForm(false)))
            .property("headers", schema::headers())
            .property("durable", durable);
        rows().fold(object, |object, row| object.property(row.json, schema::property(row))).into()
    }
}

impl ToSchema for PublishProperties {
    /// Clients that were generated from the `OpenAPI` document use this name.
    fn name() -> Cow<'static, str> {
        "Said".into()
    }
}
