//! The `OpenAPI` schemas of names, IDs and times.

use utoipa::openapi::schema::{AdditionalProperties, ArrayBuilder, OneOfBuilder, SchemaType};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};

/// Names have up to 255 bytes; those with other letters than ASCII fewer characters.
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

/// The same where `null` stands for leaving it out.
fn or_null(text: ObjectBuilder) -> Schema {
    text.schema_type(SchemaType::from_iter([Type::String, Type::Null])).build().into()
}

const NAME: &str = concat!("^", name!(), "$");

/// The name of a queue, exchange, topic, subscriber or namespace.
pub(crate) fn name() -> Schema {
    text(NAME, "").build().into()
}

/// That of another exchange, or null.
pub(crate) fn alternate() -> Schema {
    or_null(text(NAME, "The exchange where messages go that find no other way"))
}

/// That of a namespace, where the usual one can be left out.
pub(crate) fn namespace() -> Schema {
    text(NAME, "").default(Some("/".into())).build().into()
}

/// `queue:NAME` and the like.
pub(crate) fn place() -> Schema {
    let pattern = concat!("^(queue|topic|exchange):", name!(), "$");
    text(pattern, "queue:NAME, topic:NAME or exchange:NAME").build().into()
}

/// The same, or null.
pub(crate) fn some_place() -> Schema {
    let pattern = concat!("^(queue|topic|exchange):", name!(), "$");
    or_null(text(pattern, "queue:NAME, topic:NAME or exchange:NAME"))
}

const DIED_IN: &str = concat!("^queue:", name!(), "$");

/// Where a message died.
pub(crate) fn died_in() -> Schema {
    text(DIED_IN, "Only dead letters that died there: queue:NAME").build().into()
}

/// The same, or null.
pub(crate) fn some_died_in() -> Schema {
    or_null(text(DIED_IN, "Only those that died there: queue:NAME"))
}

/// What a binding leads from.
pub(crate) fn source() -> Schema {
    let pattern = concat!("^(topic|exchange):", name!(), "$");
    text(pattern, "topic:NAME or exchange:NAME").build().into()
}

/// Where dead letters go.
pub(crate) const DEAD_LETTER: &str = concat!("^(none|(queue|topic|exchange):", name!(), ")$");

/// A key and its weight.
macro_rules! weight {
    () => {
        "[0-9A-Za-z._:@-]{1,99}=([1-9][0-9]{0,2}|1000)"
    };
}

/// Some of them, as in `gold=5,silver=2`.
pub(crate) const KEY_WEIGHTS: &str = concat!("^", weight!(), "(,", weight!(), "){0,99}$");

/// Short texts have up to 255 bytes.
pub(crate) const SHORT: &str = r"^([\x00-\x7f]{0,255}|[\s\S]{0,63})$";

/// A routing key.
pub(crate) fn key() -> Schema {
    text(SHORT, "The routing key").build().into()
}

/// A short text, or null.
pub(crate) fn some_text() -> Schema {
    or_null(text(SHORT, ""))
}

/// A number in the digits of ids, without a leading zero.
macro_rules! number {
    ($more:literal) => {
        concat!("[1-9a-hjkmnp-tv-z][0-9a-hjkmnp-tv-z]{0,", $more, "}")
    };
}

/// Names a message, perhaps with the lease of its delivery.
pub(crate) fn id() -> Schema {
    let pattern = concat!("^", number!(14), r"(\.", number!(11), ")?$");
    text(pattern, "The id that came with the message").build().into()
}

/// The same, or null.
pub(crate) fn some_id() -> Schema {
    let pattern = concat!("^", number!(14), r"(\.", number!(11), ")?$");
    or_null(text(pattern, "The id that came with the message"))
}

/// Some of them.
pub(crate) fn ids() -> Schema {
    let max = Some(crate::http::schema::SETTLE_MAX);
    ArrayBuilder::new().items(RefOr::T(id())).max_items(max).build().into()
}

/// Some of them, with the leases of their deliveries.
pub(crate) fn claims() -> Schema {
    let pattern = concat!("^", number!(14), r"\.", number!(11), "$");
    let id = text(pattern, "The id that came with the claim").build();
    let max = Some(crate::http::schema::SETTLE_MAX);
    ArrayBuilder::new().items(RefOr::T(id.into())).max_items(max).build().into()
}

/// Some of them, or null.
pub(crate) fn some_ids() -> Schema {
    let max = Some(crate::http::schema::SETTLE_MAX);
    let kinds = SchemaType::from_iter([Type::Array, Type::Null]);
    ArrayBuilder::new().schema_type(kinds).items(RefOr::T(id())).max_items(max).build().into()
}

const TIME: &str = "^[0-9]{1,6}(ms|s|m|h)?$";
/// From 100 ms to 12 hours.
const LEASE: &str = "^([1-9][0-9]{2,6}ms|[1-9][0-9]{0,3}s?|[1-9][0-9]?m|[1-9]h)$";

/// How long to wait.
pub(crate) fn wait() -> Schema {
    text(TIME, "How long to wait, as in 20s").examples(["20s"]).build().into()
}

/// How long a claim lasts.
pub(crate) fn lease() -> Schema {
    text(LEASE, "How long the claims last, as in 30s").examples(["30s"]).build().into()
}

/// A time in JSON, where a number is seconds; or null.
fn some_time(time: ObjectBuilder) -> ObjectBuilder {
    time.schema_type(SchemaType::from_iter([Type::String, Type::Number, Type::Null]))
}

/// How long a message is of use.
pub(crate) fn ttl() -> Schema {
    let time = some_time(text(TIME, "How long the message is of use, as in 20s"));
    time.minimum(Some(0)).build().into()
}

/// How long a message is not delivered.
pub(crate) fn delay() -> Schema {
    let time = some_time(text(TIME, "How long to wait before it is delivered, as in 20s"));
    time.minimum(Some(0)).build().into()
}

/// How long claims last from now on.
pub(crate) fn new_lease() -> Schema {
    let lease =
        some_time(text(LEASE, "How long those in extend are claimed from now on, as in 30s"));
    lease.minimum(Some(1)).maximum(Some(43_200)).build().into()
}

/// Text, a number, a truth value or null, by names.
pub(crate) fn headers() -> Schema {
    let kinds = [Type::String, Type::Number, Type::Boolean, Type::Null];
    let value = ObjectBuilder::new().schema_type(SchemaType::from_iter(kinds));
    ObjectBuilder::new()
        .property_names(Some(text(SHORT, "")))
        .additional_properties(Some(AdditionalProperties::RefOr(value.build().into())))
        .description(Some("Text, numbers, truth values or null, by names"))
        .build()
        .into()
}

/// A payload in JSON: anything.
pub(crate) fn payload() -> Schema {
    let any = ObjectBuilder::new().schema_type(SchemaType::AnyValue);
    any.description(Some("Text; anything else is sent as its JSON")).build().into()
}

/// Bytes in base64, with padding or without; or null.
pub(crate) fn base64() -> Schema {
    let pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}(==)?|[A-Za-z0-9+/]{3}=?)?$";
    or_null(text(pattern, "The payload in base64, instead"))
}

/// Which messages a binding leads on: by key, by weight, or by headers.
pub(crate) fn rule() -> Schema {
    let closed =
        || ObjectBuilder::new().additional_properties(Some(AdditionalProperties::FreeForm(false)));
    let weight = ObjectBuilder::new().schema_type(Type::Integer);
    let weight = weight.minimum(Some(1)).maximum(Some(1000));
    let mode = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["all", "any"]));
    let by_key = closed().property("key", some_text()).description(Some(
        "Those with this key, or a key that matches it; with an empty one if it is not said.",
    ));
    let by_weight = closed().property("weight", weight).required("weight");
    let by_weight = by_weight.description(Some("A share of all; for the kind `hash`."));
    let by_headers = closed().property("headers", headers()).property("match", mode);
    let by_headers = by_headers
        .required("headers")
        .description(Some("Those with all or any of these headers; for the kind `headers`."));
    OneOfBuilder::new().item(by_key).item(by_weight).item(by_headers).build().into()
}

/// Most messages that one request settles.
pub(crate) const SETTLE_MAX: usize = 10_000;
