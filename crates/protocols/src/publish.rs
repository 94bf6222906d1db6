//! Passes published messages and their properties to the broker.

use crate::net::connection::Batch;
use courant::{
    Destination, Header, Outgoing, Properties, Selector, Session, TransactionError, Value, Verdict,
};
use courant_wire::binary;

/// What a publisher says of a message, in the words of a protocol.
pub(crate) trait Describe: Sync {
    /// Appends its headers.
    fn headers<'s>(&'s self, out: &mut Vec<Header<'s>>);

    /// All of it, with those headers.
    fn properties<'s>(&'s self, headers: &'s [Header<'s>]) -> Properties<'s>;
}

/// Publishes messages. `said` has the places of those of which something is said, and that. What
/// became of them are the session's outcomes: where there was no room, some are missing.
pub(crate) fn publish<'m>(
    session: &mut Session,
    messages: impl Iterator<Item = Outgoing<'m>>,
    said: &[(usize, impl Describe)],
    wants_ids: bool,
) {
    let headers = headers_of(said);
    let all = properties_of(said, &headers);
    let _ = session.publish(&with_properties(messages, said, &all), wants_ids);
}

/// The same together with verdicts on open deliveries: all of it is on disk then, or nothing was
/// done.
pub(crate) async fn commit<'m>(
    session: &mut Session,
    messages: impl Iterator<Item = Outgoing<'m>>,
    said: &[(usize, impl Describe)],
    verdicts: &[(Selector, Verdict)],
) -> Result<(), TransactionError> {
    let headers = headers_of(said);
    let all = properties_of(said, &headers);
    let outgoing = with_properties(messages, said, &all);
    session.commit(&outgoing, verdicts).await
}

/// The headers of all messages, and where those of each end.
fn headers_of(said: &[(usize, impl Describe)]) -> (Vec<Header<'_>>, Vec<usize>) {
    let (mut headers, mut ends) = (Vec::new(), Vec::new());
    for (_, said) in said {
        said.headers(&mut headers);
        ends.push(headers.len());
    }
    (headers, ends)
}

fn properties_of<'s>(
    said: &'s [(usize, impl Describe)],
    (headers, ends): &'s (Vec<Header<'s>>, Vec<usize>),
) -> Vec<Properties<'s>> {
    let mut start = 0;
    let mut all = Vec::with_capacity(ends.len());
    for ((_, said), end) in said.iter().zip(ends) {
        all.push(said.properties(headers.get(start..*end).unwrap_or_default()));
        start = *end;
    }
    all
}

fn with_properties<'a, 'm: 'a>(
    messages: impl Iterator<Item = Outgoing<'m>>,
    said: &[(usize, impl Describe)],
    all: &'a [Properties<'a>],
) -> Batch<Outgoing<'a>> {
    let mut outgoing: Batch<Outgoing<'a>> = Batch::new();
    for message in messages {
        outgoing.push(message);
    }
    for ((place, _), properties) in said.iter().zip(all) {
        if let Some(message) = outgoing.get_mut(*place) {
            message.properties = properties;
        }
    }
    outgoing
}

/// Returns the properties of one message. `headers` is the storage for its headers.
pub(crate) fn properties_in<'s>(
    described: Option<&'s impl Describe>,
    headers: &'s mut Vec<Header<'s>>,
) -> Properties<'s> {
    let Some(described) = described else { return Properties::default() };
    described.headers(headers);
    described.properties(headers)
}

/// Where messages go, as a text says it: `queue:NAME`, `topic:NAME` or `exchange:NAME`.
pub(crate) fn place<'a>(to: &'a str, key: &'a [u8]) -> Result<Destination<'a>, String> {
    let parts = to.split_once(':').filter(|(_, name)| !name.is_empty());
    match parts {
        Some(("queue", name)) if key.is_empty() => Ok(Destination::Queue(name)),
        Some(("topic", name)) if key.is_empty() => Ok(Destination::Topic(name)),
        Some(("queue", _)) => Err("a routing key cannot be used with a queue".to_owned()),
        Some(("exchange" | "topic", name)) => Ok(Destination::Exchange(name, key)),
        _ => Err(format!(
            "{to:?} is not a valid destination. Use queue:NAME, topic:NAME or exchange:NAME"
        )),
    }
}

/// The trace that a program in this process gave a message, as the header that clients look for.
pub(crate) fn trace_header<'a>(properties: &courant::Properties<'a>) -> Option<Header<'a>> {
    Some(Header { name: courant::span::TRACEPARENT, value: Value::Text(properties.trace?) })
}

/// Converts the value of a header for the broker.
#[inline]
pub(crate) fn value_in(value: binary::Value<'_>) -> Value<'_> {
    match value {
        binary::Value::Null => Value::Null,
        binary::Value::Bool(value) => Value::Bool(value),
        binary::Value::Int(value) => Value::Int(value),
        binary::Value::Float(value) => Value::Float(value),
        binary::Value::Text(value) => Value::Text(value),
        binary::Value::Bytes(value) => Value::Bytes(value),
        binary::Value::Time(value) => Value::Time(value),
    }
}

/// Converts the value of a header for a client.
#[inline]
pub(crate) fn value_out(value: Value<'_>) -> binary::Value<'_> {
    match value {
        Value::Null => binary::Value::Null,
        Value::Bool(value) => binary::Value::Bool(value),
        Value::Int(value) => binary::Value::Int(value),
        Value::Float(value) => binary::Value::Float(value),
        Value::Text(value) => binary::Value::Text(value),
        Value::Bytes(value) => binary::Value::Bytes(value),
        Value::Time(value) => binary::Value::Time(value),
    }
}
