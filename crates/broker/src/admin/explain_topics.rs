//! Finds MQTT topics whose messages are lost. A topic without subscribers is normal, so one is
//! reported only if a subscriber with acks has left it, or a filter almost matches it.

use crate::admin::explain::{Finding, duration};
use crate::session::local::ShardSession;
use courant_engine::exchange::ALL_TOPICS;
use std::ops::Range;

/// The most filters of live subscribers, and of queues, that are compared.
const FILTERS_MAX: usize = 1000;
/// The time after the end of a session in which its topics are reported.
const DEPARTED_MS: Range<u64> = 60_000..3_600_000;
/// Shorter levels are too often similar by chance.
const LEVEL_BYTES_MIN: usize = 4;

impl ShardSession {
    /// Describes the latest of the topics that should have had a subscriber.
    pub(super) fn explain_topics(&self) -> Option<Finding> {
        let now_ms = self.now_ms();
        let unheard = self.shard.losses.unheard(&self.reporter.party.namespace, now_ms);
        unheard.first()?;
        let live = self.shard.router.after(None, FILTERS_MAX);
        let state = self.shard.lock();
        let (topics, mut filters) = state.engine.binding_keys(self.id, ALL_TOPICS, FILTERS_MAX)?;
        let mut departed = state.engine.departed_from(topics);
        drop(state);
        // The subscriber may have come back, and be beyond the end of a list.
        if live.len().max(filters.len()) >= FILTERS_MAX {
            departed.clear();
        }
        filters.extend(live.into_iter().filter(|it| it.exchange == topics).map(|it| it.key));
        // A reconnect is no departure, and after a long time, neither is a viewer that has left.
        departed.retain(|it| DEPARTED_MS.contains(&now_ms.saturating_sub(it.1)));
        let shown = |filter: &[u8]| as_mqtt(filter).replace('*', "+");
        unheard.into_iter().find_map(|(topic, at_ms)| {
            let key = levels(&topic);
            let is_match = |filter: &[u8]| matches(&levels(filter), &key, PartialEq::eq);
            if filters.iter().any(|it| is_match(it)) {
                return None;
            }
            let cause = match departed.iter().find(|it| is_match(&it.0) && it.1 <= at_ms) {
                Some((filter, left_ms)) => format!(
                    "The session that had the filter {:?} ended {} ago. Restart that client, and \
                     give it a persistent session.",
                    shown(filter),
                    duration(now_ms - left_ms)
                ),
                None => format!(
                    "A subscriber has the similar filter {:?}. Check the spelling of both.",
                    shown(filters.iter().find(|it| is_near(&levels(it), &key))?)
                ),
            };
            let sentence = format!(
                "Messages to topics such as {:?} reach no subscriber. {cause}",
                as_mqtt(&topic)
            );
            Some(Finding::new(sentence, "courant ls consumers"))
        })
    }
}

fn as_mqtt(key: &[u8]) -> String {
    let mut topic = Vec::new();
    courant_wire::mqtt::request::swap(key, &mut topic);
    String::from_utf8_lossy(&topic).into_owned()
}

fn levels(key: &[u8]) -> Vec<&[u8]> {
    key.split(|it| *it == b'.').collect()
}

/// Matches a key against a filter. A `#` counts only at the end, as in MQTT.
fn matches(filter: &[&[u8]], key: &[&[u8]], is_same: fn(&[u8], &[u8]) -> bool) -> bool {
    let (filter, is_open) = match filter {
        [start @ .., b"#" | b">"] => (start, true),
        _ => (filter, false),
    };
    (key.len() == filter.len() || is_open && key.len() > filter.len())
        && filter.iter().zip(key).all(|(one, other)| *one == b"*" || is_same(one, other))
}

/// Returns true if a key would match but for typing errors, empty levels or one leading level.
fn is_near(filter: &[&[u8]], key: &[&[u8]]) -> bool {
    let [filter, key] =
        [filter, key].map(|it| it.iter().copied().filter(|it| !it.is_empty()).collect::<Vec<_>>());
    let names = |it: &[&[u8]]| it.first().is_some_and(|it| it.len() >= LEVEL_BYTES_MIN);
    let (Some(filter_rest), Some(key_rest)) = (filter.get(1..), key.get(1..)) else { return false };
    matches(&filter, &key, is_similar)
        || names(&filter) && matches(&filter, key_rest, PartialEq::eq)
        || names(filter_rest) && matches(filter_rest, &key, PartialEq::eq)
}

/// Allows another case, or one letter that is missing or swapped with the next. A different letter
/// or digit usually names another device.
fn is_similar(one: &[u8], other: &[u8]) -> bool {
    let (short, long) = if one.len() <= other.len() { (one, other) } else { (other, one) };
    let same = short.iter().zip(long).take_while(|(a, b)| a.eq_ignore_ascii_case(b)).count();
    match (&short[same..], &long[same..]) {
        ([], []) => true,
        _ if long.len() < LEVEL_BYTES_MIN => false,
        (rest, [extra, after @ ..]) if rest == after => extra.is_ascii_alphabetic(),
        ([a, b, rest @ ..], [c, d, after @ ..]) => {
            (a, b, rest) == (d, c, after) && a.is_ascii_alphabetic() && b.is_ascii_alphabetic()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_near_but_other_devices_are_not() {
        let is_near =
            |filter: &str, key: &str| is_near(&levels(filter.as_bytes()), &levels(key.as_bytes()));
        for key in ["sensor.1.temp", "Sensors.1.temp", ".sensors.1.temp", "sensors.1.tmep"] {
            assert!(is_near("sensors.*.temp", key), "{key}");
        }
        assert!(is_near("sensors.#", "v2.sensors.1") && is_near("v2.sensors.#", "sensors.1"));
        for key in ["room_b.temp", "room_a1.temp", "room_a.humidity", "room_a.temp.max", ""] {
            assert!(!is_near("room_a.temp", key), "{key}");
        }
        assert!(!is_near("commands.#", "status.1") && !is_near("commands.*", "status"));
    }
}
