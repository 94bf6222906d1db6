//! The `OpenAPI` schemas of names, IDs and times.

use courant_wire::property::{Form, Row};
use utoipa::openapi::schema::{AdditionalProperties, ArrayBuilder, OneOfBuilder, SchemaType};
use utoipa::openapi::{KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type};

/// Names have up to 255 bytes, so names that are not ASCII have fewer characters.
macro_rules! name {
    () => {
        r"([ -~]{1,255}|[^\x00-\x1f\x7f-\x9f]{1,63})"
    };
}

fn text(pattern: &str, about: &str) -> ObjectBuilder {
    ObjectBuilder::new()
        .schema_type(Type::String)
        .pattern(Some(pattern))
        .description(Some(about).filter(|about| !about.is_empty()))
}

/// Makes a string schema nullable. Null is the same as omitting the field.
fn or_null(text: ObjectBuilder) -> ObjectBuilder {
    text.schema_type(SchemaType::from_iter([Type::String, Type::Null]))
}

const NAME: &str = concat!("^", name!(), "$");

/// The name of a queue, exchange, topic, subscriber or namespace.
pub(crate) fn name() -> ObjectBuilder {
    text(NAME, "")
}

/// The name of an alternate exchange, or null.
pub(crate) fn alternate() -> ObjectBuilder {
    or_null(text(
        NAME,
        "The alternate exchange, which receives the messages that match no binding.",
    ))
}

/// The name of a namespace, which is `/` by default.
pub(crate) fn namespace() -> ObjectBuilder {
    text(NAME, "").default(Some("/".into()))
}

/// A destination such as `queue:NAME`.
pub(crate) fn place() -> ObjectBuilder {
    let pattern = concat!("^(queue|topic|exchange):", name!(), "$");
    text(pattern, "`queue:NAME`, `topic:NAME` or `exchange:NAME`.")
}

/// A destination, or null.
pub(crate) fn some_place() -> ObjectBuilder {
    or_null(place())
}

const DIED_IN: &str = concat!("^queue:", name!(), "$");

/// The original queue of a dead letter.
pub(crate) fn died_in() -> ObjectBuilder {
    text(DIED_IN, "The original queue of the dead letters, as `queue:NAME`.")
}

/// The original queue of a dead letter, or null.
pub(crate) fn some_died_in() -> ObjectBuilder {
    or_null(died_in())
}

/// The source of a binding.
pub(crate) fn source() -> ObjectBuilder {
    let pattern = concat!("^(topic|exchange):", name!(), "$");
    text(pattern, "The source: `topic:NAME` or `exchange:NAME`.")
}

/// The destination of dead letters.
pub(crate) const DEAD_LETTER: &str = concat!("^(none|(queue|topic|exchange):", name!(), ")$");

/// A key and its weight.
macro_rules! weight {
    () => {
        "[0-9A-Za-z._:@-]{1,99}=([1-9][0-9]{0,2}|1000)"
    };
}

/// A list of keys and weights, such as `gold=5,silver=2`.
pub(crate) const KEY_WEIGHTS: &str = concat!("^", weight!(), "(,", weight!(), "){0,99}$");

/// Short texts have up to 255 bytes.
pub(crate) const SHORT: &str = r"^([\x00-\x7f]{0,255}|[\s\S]{0,63})$";

/// A routing key.
pub(crate) fn key() -> ObjectBuilder {
    text(SHORT, "The routing key.")
}

/// A short text, or null.
pub(crate) fn some_text() -> ObjectBuilder {
    or_null(text(SHORT, ""))
}

/// A number in the alphabet of IDs, without a leading zero.
macro_rules! number {
    ($more:literal) => {
        concat!("[1-9a-hjkmnp-tv-z][0-9a-hjkmnp-tv-z]{0,", $more, "}")
    };
}

/// A message ID, optionally with the lease of a delivery.
pub(crate) fn id() -> ObjectBuilder {
    let pattern = concat!("^", number!(14), r"(\.", number!(11), ")?$");
    text(pattern, "A message ID.")
}

/// The ID of the message at which a rewind or a fork starts, or null.
pub(crate) fn some_id() -> ObjectBuilder {
    let about = "Starts with the message that has this ID. It cannot be combined with `since`.";
    or_null(id()).description(Some(about))
}

/// A list of message IDs.
pub(crate) fn ids() -> ArrayBuilder {
    ArrayBuilder::new().items(id()).max_items(Some(SETTLE_MAX))
}

/// A list of message IDs with the leases of their deliveries.
pub(crate) fn claims() -> ArrayBuilder {
    let pattern = concat!("^", number!(14), r"\.", number!(11), "$");
    ids().items(text(pattern, "A message ID with the lease of its claim."))
}

/// A list of message IDs, or null.
pub(crate) fn some_ids() -> ArrayBuilder {
    ids().schema_type(SchemaType::from_iter([Type::Array, Type::Null]))
}

const TIME: &str = "^[0-9]{1,6}(ms|s|m|h)?$";
/// From 100 ms to 12 hours.
const LEASE: &str = "^([1-9][0-9]{2,6}ms|[1-9][0-9]{0,3}s?|[1-9][0-9]?m|[1-9]h)$";

/// How long to wait.
pub(crate) fn wait() -> ObjectBuilder {
    let about = "How long to wait for a message, such as `20s`, up to five minutes. By default, \
                 the request does not wait.";
    text(TIME, about).examples(["20s"])
}

/// How long a claim lasts.
pub(crate) fn lease() -> ObjectBuilder {
    let about = "How long the claimed messages stay hidden from other consumers, from 100ms to \
                 12h, such as `30s`. The default is the queue's `visibility` setting.";
    text(LEASE, about).examples(["30s"])
}

/// A duration in JSON: a string, a number of seconds, or null.
fn some_time(time: ObjectBuilder) -> ObjectBuilder {
    time.schema_type(SchemaType::from_iter([Type::String, Type::Number, Type::Null]))
}

/// A property of a published message.
pub(crate) fn property(row: &Row) -> ObjectBuilder {
    let or_null = |kind| SchemaType::from_iter([kind, Type::Null]);
    match row.form {
        Form::Text | Form::Bytes => text(SHORT, row.about).schema_type(or_null(Type::String)),
        Form::Duration => some_time(text(TIME, row.about)).minimum(Some(0)),
        Form::Time | Form::Priority => ObjectBuilder::new()
            .schema_type(or_null(Type::Integer))
            .format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)))
            .minimum(Some(0))
            .default(Some(().into()))
            .description(Some(row.about)),
    }
}

/// A duration, or null. `annotations.rs` describes each field that uses it.
pub(crate) fn duration() -> ObjectBuilder {
    some_time(text(TIME, "")).minimum(Some(0))
}

/// The duration of an extended lease.
pub(crate) fn new_lease() -> ObjectBuilder {
    let about = "The new duration of the leases in `extend`, starting now, such as `30s`. A \
                 number means seconds.";
    some_time(text(LEASE, about)).minimum(Some(1)).maximum(Some(43_200))
}

/// Message headers, whose values are strings, numbers, booleans or null.
pub(crate) fn headers() -> ObjectBuilder {
    let kinds = [Type::String, Type::Number, Type::Boolean, Type::Null];
    let value = ObjectBuilder::new().schema_type(SchemaType::from_iter(kinds));
    ObjectBuilder::new()
        .property_names(Some(text(SHORT, "")))
        .additional_properties(Some(AdditionalProperties::RefOr(value.build().into())))
        .description(Some("Headers by name. Each value is a string, a number, a boolean or null."))
}

/// A payload, which can be any JSON value.
pub(crate) fn payload() -> ObjectBuilder {
    let any = ObjectBuilder::new().schema_type(SchemaType::AnyValue);
    any.description(Some(
        "The payload. A string is published as text, and any other value as JSON.",
    ))
}

/// Base64 with optional padding, or null.
pub(crate) fn base64() -> ObjectBuilder {
    let pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}(==)?|[A-Za-z0-9+/]{3}=?)?$";
    or_null(text(pattern, "The payload in base64, as an alternative to `payload`."))
}

/// The rule of a binding: a key, a weight or headers.
pub(crate) fn rule() -> Schema {
    let closed =
        || ObjectBuilder::new().additional_properties(Some(AdditionalProperties::FreeForm(false)));
    let weight = ObjectBuilder::new().schema_type(Type::Integer);
    let weight = weight.minimum(Some(1)).maximum(Some(1000));
    let mode = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["all", "any"]));
    let weight = weight.description(Some("The binding's weight relative to the other bindings."));
    let mode = mode.description(Some("Whether `all` headers must match (the default), or `any`."));
    let key = or_null(text(SHORT, "The binding key or pattern. The default is an empty key."));
    let by_key = closed()
        .property("key", key)
        .description(Some("Selects messages by routing key, for `direct` and `topic` exchanges."));
    let by_weight = closed().property("weight", weight).required("weight");
    let by_weight =
        by_weight.description(Some("Selects a share of the messages, for `hash` exchanges."));
    let by_headers = closed().property("headers", headers()).property("match", mode);
    let by_headers = by_headers
        .required("headers")
        .description(Some("Selects messages by their headers, for `headers` exchanges."));
    OneOfBuilder::new().item(by_key).item(by_weight).item(by_headers).build().into()
}

/// The maximum number of messages that one request acknowledges.
pub(crate) const SETTLE_MAX: usize = 10_000;
