//! Topics and filters. MQTT separates levels by `/`, the broker by `.`: the two are swapped, so
//! that every name comes back as it went in.

use courant::persistent::is_internal;
use courant::{ALL_TOPICS, Destination};
use std::collections::{BTreeMap, HashMap};

/// Topics that are queues: `$queue/NAME`.
pub(super) const QUEUE: &str = "$queue/";

pub(super) use courant::persistent::FilterOptions as Wanted;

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

/// Writes a name in the other world's signs.
pub(super) fn swap(name: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.extend(name.iter().map(|byte| match byte {
        b'/' => b'.',
        b'.' => b'/',
        other => *other,
    }));
}

/// The pattern by which the broker finds what a filter wants, and whether it finds more: a level
/// that is `*`, or at the end `>`, is a wildcard there.
pub(super) fn pattern(filter: &str) -> (Vec<u8>, bool) {
    let (mut pattern, mut finds_more, mut swapped) = (Vec::new(), false, Vec::new());
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let is_last = levels.peek().is_none();
        if level == "*" || level == ">" && is_last {
            finds_more = true;
            pattern.push(b'*');
        } else if level == "+" {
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

/// Returns true if a topic is one that a filter wants.
pub(super) fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let (mut wanted, mut given) = (filter.split('/'), topic.split('/'));
    loop {
        match (wanted.next(), given.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(_)) => {}
            (Some(level), Some(there)) if level == there => {}
            _ => return false,
        }
    }
}

/// The filters of a client's own queue. Who subscribes to thousands of topics names them.
#[derive(Debug, Default)]
pub(super) struct Filters {
    names: HashMap<Box<str>, Wanted>,
    patterns: BTreeMap<Box<str>, Wanted>,
}

impl Filters {
    pub(super) fn insert(&mut self, filter: &str, wanted: Wanted) {
        if filter.contains(['+', '#']) {
            self.patterns.insert(filter.into(), wanted);
        } else {
            self.names.insert(filter.into(), wanted);
        }
    }

    pub(super) fn remove(&mut self, filter: &str) {
        self.names.remove(filter);
        self.patterns.remove(filter);
    }

    /// Those that want a topic.
    pub(super) fn of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Wanted> {
        let patterns = self.patterns.iter().filter(move |(filter, _)| matches(filter, topic));
        self.names.get(topic).into_iter().chain(patterns.map(|(_, wanted)| wanted))
    }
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
