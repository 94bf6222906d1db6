//! Translates topics and filters. MQTT separates levels with `/` and the broker with `.`, so the
//! two characters are swapped, which makes the conversion reversible for every name.

use courant::persistent::{MqttExtension, is_internal};
use courant::{ALL_TOPICS, Destination};
use courant_wire::mqtt::request::is_topic;

/// Topics that are queues: `$queue/NAME`.
pub(super) const QUEUE: &str = "$queue/";

/// The topics on which Mosquitto bridges report their state.
pub(super) const BRIDGE_STATE: &str = "$SYS/broker/connection/+/state";

pub(super) use courant::persistent::FilterOptions as Wanted;
pub(super) use courant_wire::mqtt::request::{matches, swap};

/// Returns the destination of a topic. `key` is the storage for its routing key.
pub(super) fn destination<'a>(topic: &'a str, key: &'a mut Vec<u8>) -> Destination<'a> {
    match topic.strip_prefix(QUEUE) {
        // No user or session may publish to the bare prefix, so this is denied and reported.
        Some(queue) if is_internal(queue) => Destination::Queue("$mqtt/"),
        Some(queue) => Destination::Queue(queue),
        None => {
            swap(topic.as_bytes(), key);
            Destination::Exchange(ALL_TOPICS, key)
        }
    }
}

/// The pattern by which the broker finds what a filter wants, and whether it finds more: a level
/// that is `*`, or at the end `>`, is a wildcard there.
pub(super) fn pattern(filter: &str) -> (Vec<u8>, bool) {
    let (mut pattern, mut finds_more, mut swapped) = (Vec::new(), false, Vec::new());
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let is_last = levels.peek().is_none();
        if is_bound_as_wildcard(level, is_last) {
            finds_more |= level != "+";
            pattern.push(b'*');
        } else {
            swap(level.as_bytes(), &mut swapped);
            pattern.extend_from_slice(&swapped);
        }
        if !is_last {
            pattern.push(b'.');
        }
    }
    (pattern, finds_more)
}

/// Returns the binding key of a filter.
pub(super) fn key_of(filter: &str) -> String {
    String::from_utf8(pattern(filter).0).unwrap_or_default()
}

/// Returns the filter for a binding key.
pub(super) fn filter_of(key: &str) -> String {
    let level = |it: &str| if it == "*" { "+".to_owned() } else { it.replace('/', ".") };
    key.split('.').map(level).collect::<Vec<_>>().join("/")
}

/// Returns true if a level of a filter is a wildcard in the filter's binding.
fn is_bound_as_wildcard(level: &str, is_last: bool) -> bool {
    level == "+" || level == "*" || level == ">" && is_last
}

/// Returns true if the binding of a filter matches a topic, which the filter itself may not.
pub(super) fn binds(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && !filter.starts_with('$') {
        return false;
    }
    let (mut wanted, mut given) = (filter.split('/').peekable(), topic.split('/'));
    loop {
        match (wanted.next(), given.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(level), Some(there))
                if level == there || is_bound_as_wildcard(level, wanted.peek().is_none()) => {}
            _ => return false,
        }
    }
}

/// Returns true if the bindings of two filters may match the same topic.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    let is_wildcard = |level| is_bound_as_wildcard(level, true);
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || is_wildcard(a) || is_wildcard(b) => {}
            _ => return false,
        }
    }
}

/// Writes the topic of a message from its exchange and routing key. Returns `None` if MQTT forbids
/// that topic, which another protocol may allow.
pub(super) fn topic_of<'a>(
    (exchange, key): (&[u8], &[u8]),
    own: &MqttExtension<'_>,
    out: &'a mut Vec<u8>,
) -> Option<&'a str> {
    out.clear();
    match (exchange, key) {
        _ if !own.topic.is_empty() => out.extend_from_slice(own.topic.as_bytes()),
        (b"", queue) => {
            out.extend_from_slice(QUEUE.as_bytes());
            out.extend_from_slice(queue);
        }
        (topic, b"") => swap(topic, out),
        (_, key) => swap(key, out),
    }
    std::str::from_utf8(out).ok().filter(|topic| is_topic(topic))
}

/// Returns true for a `$SYS` topic to which clients cannot publish.
pub(super) fn is_reserved(topic: &str) -> bool {
    (topic == "$SYS" || topic.starts_with("$SYS/")) && !is_bridge_state(topic)
}

/// Returns true for a topic on which a Mosquitto bridge reports whether it is connected.
pub(super) fn is_bridge_state(topic: &str) -> bool {
    matches(BRIDGE_STATE, topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn swapped(name: &str) -> String {
        let mut out = Vec::new();
        swap(name.as_bytes(), &mut out);
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn names_go_there_and_back() {
        for (mqtt, here) in [("orders/eu", "orders.eu"), ("spBv1.0/plant", "spBv1/0.plant")] {
            assert_eq!(swapped(mqtt), here);
            assert_eq!(swapped(here), mqtt);
        }
    }

    /// The examples of the specification, and names with the other signs.
    #[test]
    fn a_filter_finds_its_topics() {
        for (filter, topic, is_found) in [
            ("sport/tennis/player1/#", "sport/tennis/player1", true),
            ("sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon", true),
            ("sport/#", "sport", true),
            ("sport/tennis/+", "sport/tennis/player1/ranking", false),
            ("sport/+", "sport", false),
            ("sport/+", "sport/", true),
            ("+/+", "/finance", true),
            ("/+", "/finance", true),
            ("+", "/finance", false),
            ("#", "$SYS/a", false),
            ("+/a", "$SYS/a", false),
            ("$SYS/#", "$SYS/a", true),
            ("a.b/c", "a/b/c", false),
            ("a/*", "a/b", false),
            ("a/*", "a/*", true),
        ] {
            assert_eq!(matches(filter, topic), is_found, "{filter} {topic}");
        }
    }

    #[test]
    fn a_pattern_finds_no_less() {
        let of = |filter| {
            let (pattern, finds_more) = pattern(filter);
            (String::from_utf8(pattern).expect("text"), finds_more)
        };
        assert_eq!(of("a/+/b.c/#"), ("a.*.b/c.#".to_owned(), false));
        assert_eq!(of("a/*/b"), ("a.*.b".to_owned(), true));
        assert_eq!(of("a/>"), ("a.*".to_owned(), true));
        assert_eq!(of(">/a"), (">.a".to_owned(), false));
    }
}
