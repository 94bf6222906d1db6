//! Validates the fields of administrative requests, and converts them for the broker.

use crate::publish::{place, value_in};
use crate::refusal::Refused;
use courant::{
    ApplyTo, BindingRule, Destination, Header, HeaderFilter, HeaderMode, MessageId, Properties,
    Refusal, Resource, Since, Value,
};
use courant_wire::Handle;
use courant_wire::admin::Rule;
use courant_wire::envelope::Envelope;
use serde_json::Value as Json;

pub(super) fn destination<'a>(to: &'a str, key: &'a str) -> Result<Destination<'a>, Refused> {
    place(to, key.as_bytes()).map_err(|sentence| Refused::bad_option(&sentence))
}

/// Parses `queue:NAME`, `topic:NAME` or `exchange:NAME`. A topic with a subscriber name means that
/// subscriber.
pub(super) fn resource<'a>(
    target: &'a str,
    subscriber: Option<&'a str>,
) -> Result<Resource<'a>, Refused> {
    match (destination(target, "")?, subscriber) {
        (Destination::Queue(name), None) => Ok(Resource::Queue(name)),
        (Destination::Topic(name), None) => Ok(Resource::Topic(name)),
        (Destination::Topic(name), Some(subscriber)) => Ok(Resource::Subscriber(name, subscriber)),
        (Destination::Exchange(name, _), None) => Ok(Resource::Exchange(name)),
        (_, Some(_)) => Err(Refused::bad_option("subscriber applies only to topic:NAME")),
    }
}

/// Parses a message ID. The lease of a handle is ignored.
pub(super) fn id(text: &str) -> Result<MessageId, Refused> {
    let handle = Handle::parse(text.as_bytes());
    let Handle { id, .. } = handle.map_err(|_| Refused::about(Refusal::BadHandle, text))?;
    Ok(MessageId { shard: id.shard, seq: id.seq })
}

pub(super) fn ids(texts: &[String]) -> Result<Vec<MessageId>, Refused> {
    texts.iter().map(|text| id(text)).collect()
}

/// Returns the starting point of a rewind or fork.
pub(super) fn since(time_ms: Option<u64>, message: Option<&str>) -> Result<Since, Refused> {
    match (time_ms, message) {
        (None, None) => Ok(Since::Beginning),
        (Some(time_ms), None) => Ok(Since::Time(time_ms)),
        (None, Some(message)) => Ok(Since::Message(id(message)?.seq)),
        _ => Err(Refused::bad_option("cannot set both since and message; remove one of them")),
    }
}

/// Parses the original queue of a dead letter, which has the form `queue:NAME`.
pub(crate) fn original_queue(from: Option<&str>) -> Result<Option<&str>, Refused> {
    let Some(from) = from else { return Ok(None) };
    from.strip_prefix("queue:").map(Some).ok_or_else(|| {
        Refused::bad_option(&format!("from must have the form queue:NAME, not {from:?}"))
    })
}

/// Parses the objects that a policy applies to.
pub(crate) fn apply_to(word: Option<&str>) -> Result<ApplyTo, Refused> {
    word.map_or(Some(ApplyTo::All), ApplyTo::from_word).ok_or_else(|| {
        let words = ApplyTo::ALL.map(ApplyTo::as_str).join(", ");
        Refused::bad_option(&format!("a policy can apply to one of: {words}"))
    })
}

/// Validates the `count` of a list.
pub(crate) fn count(wanted: Option<usize>) -> Result<Option<usize>, Refused> {
    match wanted {
        Some(count) if !(1..=1000).contains(&count) => {
            Err(Refused::bad_option(&format!("count must be from 1 to 1000, not {count}")))
        }
        wanted => Ok(wanted),
    }
}

pub(crate) fn rule(rule: &Rule) -> Result<BindingRule<'_>, Refused> {
    match (&rule.key, rule.weight, &rule.headers) {
        (key, None, None) if rule.mode.is_none() => {
            Ok(BindingRule::Key(key.as_deref().unwrap_or_default().as_bytes()))
        }
        (None, Some(weight), None) if rule.mode.is_none() => Ok(BindingRule::Weight(weight)),
        (None, None, Some(headers)) => {
            let word = rule.mode.as_deref().unwrap_or("all");
            let mode = HeaderMode::from_word(word).ok_or_else(|| {
                Refused::bad_option(&format!("match must be all or any, not {word:?}"))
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
pub(crate) fn header<'a>(name: &str, value: &'a Json) -> Result<Value<'a>, Refused> {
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
            return Err(Refused::bad_option(&sentence));
        }
    })
}

pub(super) fn headers(message: &Envelope) -> impl Iterator<Item = Header<'_>> {
    message.headers.iter().map(|(name, value)| Header { name, value: value_in(value.as_value()) })
}

/// Converts the properties of a schedule's message.
pub(super) fn properties<'a>(
    message: &'a Envelope,
    headers: &'a [Header<'a>],
) -> Result<Properties<'a>, Refused> {
    let has_time = message.ttl.or(message.delay).or(message.deliver_at).is_some();
    if has_time || message.user_id.is_some() || message.dedup_key.is_some() {
        return Err(Refused::bad_option(
            "the message of a schedule cannot have ttl, delay, deliver_at, user_id or dedup_key. \
             For a time to live, set the schedule's ttl_ms",
        ));
    }
    Ok(Properties {
        headers,
        content_type: message.content_type.as_deref(),
        content_encoding: message.content_encoding.as_deref(),
        correlation_id: message.correlation_id.as_deref(),
        reply_to: message.reply_to.as_deref(),
        app_id: message.app_id.as_deref(),
        timestamp_ms: message.timestamp,
        priority: message.priority,
        ordering_key: message.ordering_key.as_deref(),
        ..Properties::default()
    })
}

/// Reads a non-negative integer of up to 63 bits, which most languages can represent. JSON does not
/// distinguish `5.0` from `5`, so both are accepted.
pub(crate) fn whole(number: &serde_json::Number) -> Option<u64> {
    let float = || number.as_f64().filter(|float| float.fract() == 0.0 && *float >= 0.0);
    // Above 2⁵³, a fraction cannot be distinguished from an integer.
    let whole = number.as_u64().or_else(|| format!("{:.0}", float()?).parse().ok());
    whole.filter(|whole| i64::try_from(*whole).is_ok())
}
