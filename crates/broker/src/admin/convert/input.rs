//! Validates the fields of administrative requests, and converts them for the broker.

use super::properties::properties_of;
use crate::admin::request::{BindingRule, Resource};
use crate::error::Refused;
use crate::message::destination::Destination;
use courant_engine::limits::ARGUMENTS_BYTES_MAX;
use courant_engine::{
    ApplyTo, Header, HeaderFilter, HeaderMode, MessageId, Properties, Refusal, Since, Value,
};
use courant_wire::Handle;
use courant_wire::admin::{REQUEST_BYTES_MAX, Request, Rule};
use courant_wire::envelope::Envelope;
use courant_wire::limits::Limits;
use serde_json::{Map, Value as Json};

/// AMQP carries the ordering key and the deduplication key as headers. All of them must fit into
/// one frame of 128 KiB, along with the other properties.
const HEADERS_AND_KEYS_BYTES_MAX: usize = 120 << 10;

/// Parses the JSON of a request.
pub fn request(json: &[u8]) -> Result<Request, Refused> {
    if json.len() > REQUEST_BYTES_MAX {
        return Err(Refused::bad_option(format!(
            "the admin request has {} bytes, but the limit is 1 MiB. Send several smaller ones",
            json.len()
        )));
    }
    serde_json::from_slice(json)
        .map_err(|error| Refused::bad_option(format!("invalid admin request: {error}")))
}

/// Parses `queue:NAME`, `topic:NAME` or `exchange:NAME`. A topic with a key is its exchange.
pub fn destination<'a>(to: &'a str, key: &'a [u8]) -> Result<Destination<'a>, Refused> {
    match to.split_once(':').filter(|(_, name)| !name.is_empty()) {
        Some(("queue", name)) if key.is_empty() => Ok(Destination::Queue(name)),
        Some(("topic", name)) if key.is_empty() => Ok(Destination::Topic(name)),
        Some(("queue", _)) => Err(Refused::bad_option("a routing key cannot be used with a queue")),
        Some(("exchange" | "topic", name)) => Ok(Destination::Exchange(name, key)),
        _ => Err(Refused::bad_option(format!(
            "{to:?} is not a valid destination. Use queue:NAME, topic:NAME or exchange:NAME"
        ))),
    }
}

/// Returns AMQP arguments in the form that the broker stores.
pub(crate) fn arguments(object: &Map<String, Json>) -> Result<String, Refused> {
    let text = serde_json::to_string(object).ok().filter(|it| it.len() <= ARGUMENTS_BYTES_MAX);
    text.ok_or_else(|| {
        Refused::bad_option(format!(
            "the arguments can have at most {ARGUMENTS_BYTES_MAX} bytes as JSON"
        ))
    })
}

/// Parses `queue:NAME`, `topic:NAME` or `exchange:NAME`. A topic with a subscriber name means that
/// subscriber.
pub fn resource<'a>(target: &'a str, subscriber: Option<&'a str>) -> Result<Resource<'a>, Refused> {
    match (destination(target, b"")?, subscriber) {
        (Destination::Queue(name), None) => Ok(Resource::Queue(name)),
        (Destination::Topic(name), None) => Ok(Resource::Topic(name)),
        (Destination::Topic(name), Some(subscriber)) => Ok(Resource::Subscriber(name, subscriber)),
        (Destination::Exchange(name, _), None) => Ok(Resource::Exchange(name)),
        (_, Some(_)) => Err(Refused::bad_option("subscriber applies only to topic:NAME")),
    }
}

/// Parses a message ID. The lease of a handle is ignored.
pub(crate) fn id(text: &str) -> Result<MessageId, Refused> {
    let bad_handle = |_| Refused::about(Refusal::BadHandle, text);
    Ok(super::id::from_wire(Handle::parse(text.as_bytes()).map_err(bad_handle)?.id))
}

pub(crate) fn ids(texts: &[String]) -> Result<Vec<MessageId>, Refused> {
    texts.iter().map(|text| id(text)).collect()
}

/// Returns the starting point of a rewind or fork.
pub(crate) fn since(time_ms: Option<u64>, message: Option<&str>) -> Result<Since, Refused> {
    match (time_ms, message) {
        (None, None) => Ok(Since::Beginning),
        (Some(time_ms), None) => Ok(Since::Time(time_ms)),
        (None, Some(message)) => Ok(Since::Message(id(message)?.seq)),
        _ => Err(Refused::bad_option("cannot set both since and message; remove one of them")),
    }
}

/// Parses the original queue of a dead letter, which has the form `queue:NAME`.
pub fn original_queue(from: Option<&str>) -> Result<Option<&str>, Refused> {
    let Some(from) = from else { return Ok(None) };
    from.strip_prefix("queue:").map(Some).ok_or_else(|| {
        Refused::bad_option(format!("from must have the form queue:NAME, not {from:?}"))
    })
}

/// Parses the objects that a policy applies to.
pub fn apply_to(word: Option<&str>) -> Result<ApplyTo, Refused> {
    word.map_or(Some(ApplyTo::All), ApplyTo::from_word).ok_or_else(|| {
        let words = ApplyTo::ALL.map(ApplyTo::as_str).join(", ");
        Refused::bad_option(format!("a policy can apply to one of: {words}"))
    })
}

/// Validates the `count` of a list.
pub fn count(wanted: Option<usize>) -> Result<Option<usize>, Refused> {
    match wanted {
        Some(count) if !(1..=1000).contains(&count) => {
            Err(Refused::bad_option(format!("count must be from 1 to 1000, not {count}")))
        }
        wanted => Ok(wanted),
    }
}

/// Validates the rule of a binding.
pub(crate) fn rule(rule: &Rule) -> Result<BindingRule<'_>, Refused> {
    match (&rule.key, rule.weight, &rule.headers) {
        (key, None, None) if rule.mode.is_none() => {
            Ok(BindingRule::Key(key.as_deref().unwrap_or_default().as_bytes()))
        }
        (None, Some(weight), None) if rule.mode.is_none() => Ok(BindingRule::Weight(weight)),
        (None, None, Some(headers)) => {
            let word = rule.mode.as_deref().unwrap_or("all");
            let mode = HeaderMode::from_word(word).ok_or_else(|| {
                Refused::bad_option(format!("match must be all or any, not {word:?}"))
            })?;
            let headers = headers
                .iter()
                .map(|(name, value)| Ok(Header { name, value: header(name, value)? }));
            let headers = headers.collect::<Result<_, Refused>>()?;
            Ok(BindingRule::Headers(HeaderFilter { mode, headers }))
        }
        _ => Err(Refused::bad_option(
            "a rule can have only one of key, weight and headers, and match requires headers",
        )),
    }
}

/// Converts the JSON value of a header.
pub fn header<'a>(name: &str, value: &'a Json) -> Result<Value<'a>, Refused> {
    Ok(match value {
        Json::Null => Value::Null,
        Json::Bool(is_so) => Value::Bool(*is_so),
        Json::String(text) => Value::Text(text),
        Json::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(whole), _) => Value::Int(whole),
            (None, Some(other)) => Value::Float(other),
            (None, None) => Value::Null,
        },
        _ => {
            let sentence = format!("header {name:?} must be a string, a number, a boolean or null");
            return Err(Refused::bad_option(sentence));
        }
    })
}

/// Fails if the headers of a new message exceed their limits.
pub fn check_headers<'a>(headers: impl Iterator<Item = Header<'a>>) -> Result<(), Refused> {
    checked_header_bytes(headers).map(drop)
}

/// Like [`check_headers`], for an encoding that does not limit the keys of a message.
pub fn check_headers_and_keys<'a>(
    headers: impl Iterator<Item = Header<'a>>,
    message: &Envelope,
) -> Result<(), Refused> {
    let keys: usize = message.ordering_key.iter().chain(&message.dedup_key).map(Vec::len).sum();
    let unit = "bytes in its headers, ordering key and deduplication key";
    check_limit(checked_header_bytes(headers)? + keys, HEADERS_AND_KEYS_BYTES_MAX, unit)
}

fn checked_header_bytes<'a>(headers: impl Iterator<Item = Header<'a>>) -> Result<usize, Refused> {
    let (mut count, mut bytes) = (0, 0);
    for Header { name, value } in headers {
        count += 1;
        bytes += match value {
            Value::Text(text) => name.len() + text.len(),
            Value::Bytes(data) => name.len() + data.len(),
            _ => name.len() + size_of::<u64>(),
        };
    }
    check_limit(count, Limits::DEFAULT.headers_max, "headers")?;
    check_limit(bytes, Limits::DEFAULT.headers_bytes_max, "bytes of headers").map(|()| bytes)
}

fn check_limit(actual: usize, max: usize, unit: &str) -> Result<(), Refused> {
    if actual <= max {
        return Ok(());
    }
    let fix = "move some of them to the payload";
    let sentence = format!("the message has {actual} {unit}, but the limit is {max}; {fix}");
    Err(Refused::new(Refusal::HeadersTooLarge, sentence))
}

/// Converts the properties of a schedule's message.
pub(crate) fn properties<'a>(
    message: &'a Envelope,
    headers: &'a mut Vec<Header<'a>>,
) -> Result<Properties<'a>, Refused> {
    let has_time = message.ttl.or(message.delay).or(message.deliver_at).is_some();
    if has_time || message.user_id.is_some() || message.dedup_key.is_some() {
        return Err(Refused::bad_option(
            "the message of a schedule cannot have ttl, delay, deliver_at, user_id or dedup_key. \
             For a time to live, set the schedule's ttl_ms",
        ));
    }
    let properties = properties_of(Some(message), headers, crate::clock::Now::UNUSED);
    check_headers_and_keys(properties.headers.iter().copied(), message)?;
    Ok(properties)
}
