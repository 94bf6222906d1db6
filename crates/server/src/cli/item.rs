//! The fields of one of the broker's objects, and their display as text or JSON.
//!
//! A field's type depends only on its key, never on its value, so a queue named `17` stays a
//! string.

use std::fmt::Display;

use courant::{Policy, PolicyForm};
use courant_wire::text::Fields;
use serde_json::{Value, json};

use crate::cli::folder_report::size;
use crate::cli::moment::moment_text;
use crate::cli::table::Align;
use crate::quantity::time_text;

/// The fields of one object, in the order in which they are printed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Item {
    fields: Vec<(String, String)>,
    /// The exact bytes of the `payload` field, which need not be UTF-8.
    pub(crate) payload: Vec<u8>,
}

/// What a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Text,
    Flag,
    Count,
    Bytes,
    Time,
    Timestamp,
}

/// Keys of numbers that are neither sizes nor times; those of policies are in the broker's table.
const COUNTS: &[&str] = &[
    "ready",
    "open",
    "delayed",
    "subscriptions",
    "credit",
    "count",
    "messages",
    "bindings",
    "queues",
    "exchanges",
    "sessions",
    "weight",
    "attempts",
    "done",
    "left",
    "dropped",
    "retained",
    "settled",
];
const OMITTED_IF_ZERO: &[&str] =
    &["delayed", "retained", "retained_bytes", "dropped", "deliveries", "failed"];
const TIMES: &[&str] = &["age", "idle"];
const MOMENTS: &[&str] = &["since", "next", "ran"];
const FLAGS: &[&str] = &["internal", "more", "stalled", "operator"];

impl Kind {
    fn of(key: &str) -> Self {
        // A value from a policy has a prefix, as in `policy.max_length`.
        if let Some(policy) = key.rsplit('.').next().and_then(Policy::find) {
            return match policy.form {
                PolicyForm::YesNo => Self::Flag,
                PolicyForm::Count => Self::Count,
                PolicyForm::Bytes => Self::Bytes,
                PolicyForm::Milliseconds => Self::Time,
                PolicyForm::Word(_) | PolicyForm::Text => Self::Text,
            };
        }
        if key == "bytes" || key.ends_with("_bytes") {
            Self::Bytes
        } else if TIMES.contains(&key) || key.ends_with("_ms") {
            Self::Time
        } else if MOMENTS.contains(&key) {
            Self::Timestamp
        } else if COUNTS.contains(&key) || key.starts_with("left_") {
            Self::Count
        } else if FLAGS.contains(&key) {
            Self::Flag
        } else {
            Self::Text
        }
    }

    /// Formats a value for display.
    fn shown(self, value: &str) -> String {
        match (self, value.parse::<u64>()) {
            (Self::Bytes, Ok(bytes)) => size(bytes),
            (Self::Time, Ok(ms)) => time_text(std::time::Duration::from_millis(ms)),
            (Self::Timestamp, Ok(ms)) => moment_text(ms),
            _ => value.to_owned(),
        }
    }

    /// Converts a value to JSON, with numbers in their smallest unit.
    fn json(self, value: &str) -> Value {
        match (self, value) {
            (Self::Flag | Self::Count, "yes" | "no") => json!(value == "yes"),
            (Self::Count | Self::Bytes | Self::Time | Self::Timestamp, _) => {
                value.parse::<u64>().map_or_else(|_| json!(value), |number| json!(number))
            }
            _ => json!(value),
        }
    }
}

impl Item {
    /// Returns an item with one field.
    pub(crate) fn new(key: &str, value: impl Display) -> Self {
        Self::default().with(key, value)
    }

    /// Appends a field.
    pub(crate) fn with(mut self, key: &str, value: impl Display) -> Self {
        self.fields.push((key.to_owned(), format!("{value}")));
        self
    }

    /// Appends a field for each value, if there are any.
    pub(crate) fn with_all(self, key: &str, values: impl IntoIterator<Item: Display>) -> Self {
        values.into_iter().fold(self, |item, value| item.with(key, value))
    }

    /// Appends a field unless the text is empty.
    pub(crate) fn with_text(self, key: &str, text: &str) -> Self {
        self.with_all(key, (!text.is_empty()).then_some(text))
    }

    /// Appends a field unless the count is zero.
    pub(crate) fn with_count(self, key: &str, count: u64) -> Self {
        self.with_all(key, (count > 0).then_some(count))
    }

    /// Appends a field with the value `yes` if the flag is set.
    pub(crate) fn with_flag(self, key: &str, is_set: bool) -> Self {
        self.with_all(key, is_set.then_some("yes"))
    }

    /// Copies the options of a text protocol command. Invalid UTF-8 becomes U+FFFD.
    pub(crate) fn of(fields: Fields<'_>) -> Self {
        fields.iter().fold(Self::default(), |item, (key, value)| {
            let mut buffer = Vec::new();
            let bytes = value.bytes(&mut buffer).unwrap_or(value.raw());
            item.with(&String::from_utf8_lossy(key), String::from_utf8_lossy(bytes))
        })
    }

    /// Adds the object's name as the first field, unless the reply already has it.
    pub(crate) fn named(mut self, key: &str, name: &str) -> Self {
        if self.get(key).is_none() {
            self.fields.insert(0, (key.to_owned(), name.to_owned()));
        }
        self
    }

    /// Returns a queue with the settings that are in effect. With `keep_sources`, the fields such
    /// as `policy.max_length` remain, and an overridden value becomes `declared.max_length`.
    pub(crate) fn effective(&self, keep_sources: bool) -> Self {
        let applied = |key: &str| {
            let (source, setting) = key.split_once('.')?;
            ["policy", "operator_policy"].contains(&source).then(|| setting.to_owned())
        };
        let replaced: Vec<_> = self.iter().filter_map(|(key, _)| applied(key)).collect();
        let mut fields = Vec::new();
        for (key, value) in &self.fields {
            let (plain, other) = match applied(key) {
                Some(setting) => (Some(setting), Some(key.clone())),
                None if replaced.contains(key) => (None, Some(format!("declared.{key}"))),
                None => (Some(key.clone()), None),
            };
            let keys = plain.into_iter().chain(other.filter(|_| keep_sources));
            fields.extend(keys.map(|key| (key, value.clone())));
        }
        Self { fields, payload: self.payload.clone() }
    }

    /// Returns true if this item has another part of the same payload as `first`.
    pub(crate) fn continues(&self, first: &Self) -> bool {
        ["msg_id", "schedule", "bytes"].iter().all(|key| self.get(key) == first.get(key))
    }

    /// Returns a fanout exchange as the topic that it is, or `None` for any other exchange.
    pub(crate) fn into_topic(mut self) -> Option<Self> {
        let is_built_in = self.get("exchange")?.starts_with("amq.");
        if is_built_in || self.get("kind") != Some("fanout") || self.get("internal").is_some() {
            return None;
        }
        self.fields.retain(|(key, _)| key != "kind");
        let (key, _) = self.fields.iter_mut().find(|(key, _)| key == "exchange")?;
        "topic".clone_into(key);
        Some(self)
    }

    /// Removes all other fields.
    pub(crate) fn only(mut self, keys: &[&str]) -> Self {
        self.fields.retain(|(key, _)| keys.contains(&key.as_str()));
        self
    }

    /// Keys and values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The first value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(name, _)| *name == key).map(|(_, value)| value)
    }

    /// Formats the first value of a key for display.
    pub(crate) fn shown(&self, key: &str) -> Option<String> {
        self.get(key).map(|value| shown(key, value))
    }

    /// Formats all values of a key for display.
    pub(crate) fn cell(&self, key: &str) -> String {
        // The broker omits some counts if they are zero.
        let is_count = OMITTED_IF_ZERO.contains(&key) || key.starts_with("left_");
        if is_count && self.get(key).is_none() {
            return shown(key, "0");
        }
        let values = self.iter().filter(|(name, _)| *name == key);
        values.map(|(_, value)| shown(key, value)).collect::<Vec<_>>().join(" ")
    }

    /// Returns a JSON object on one line. A repeated field becomes an array.
    pub(crate) fn json(&self) -> String {
        object(self.members())
    }

    /// Returns that object as a value.
    pub(crate) fn value(&self) -> Value {
        self.members().into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// The members of that object.
    pub(crate) fn members(&self) -> Vec<(&str, Value)> {
        let mut fields: Vec<(&str, Value)> = Vec::new();
        for (key, value) in self.iter() {
            let value = Kind::of(key).json(value);
            match fields.iter_mut().find(|(known, _)| *known == key) {
                None => fields.push((key, value)),
                Some((_, Value::Array(values))) => values.push(value),
                Some((_, earlier)) => *earlier = Value::Array(vec![earlier.take(), value]),
            }
        }
        fields
    }
}

/// A JSON object on one line, its members in this order.
pub(crate) fn object<'a>(members: impl IntoIterator<Item = (&'a str, Value)>) -> String {
    let members = members.into_iter().map(|(key, value)| format!("{}:{value}", json!(key)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

/// Formats a value for display, with its unit.
pub(crate) fn shown(key: &str, value: &str) -> String {
    if (key, value) == ("state", "delivered") {
        return "unacked".to_owned();
    }
    // These fields are strings in JSON, and scripts depend on that.
    let kind = if ["until", "timestamp"].contains(&key) { Kind::Timestamp } else { Kind::of(key) };
    kind.shown(value)
}

/// Converts a value to JSON, with numbers in their smallest unit.
pub(crate) fn json(key: &str, value: &str) -> Value {
    Kind::of(key).json(value)
}

/// Where the column of a key is aligned.
pub(crate) fn align(key: &str) -> Align {
    match Kind::of(key) {
        Kind::Text | Kind::Flag | Kind::Timestamp => Align::Left,
        Kind::Count | Kind::Bytes | Kind::Time => Align::Right,
    }
}

#[cfg(test)]
mod tests {
    use courant_wire::Limits;
    use courant_wire::text::{DecodedReply, Reply, decode_reply};

    use super::*;

    fn item(line: &[u8]) -> Item {
        match decode_reply(line, &Limits::DEFAULT) {
            DecodedReply::Reply { reply: Reply::Ok { fields }, .. } => Item::of(fields),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_name_of_digits_stays_text() {
        let item = item(b"OK queue:17 ready:17 bytes:2048 durable:no visibility:30000\n");
        assert_eq!(
            item.json(),
            "{\"queue\":\"17\",\"ready\":17,\"bytes\":2048,\"durable\":false,\"visibility\":30000}"
        );
        assert_eq!(item.shown("bytes").as_deref(), Some("2.0 KiB"));
        assert_eq!(item.shown("visibility").as_deref(), Some("30s"));
        assert_eq!(item.shown("nothing"), None);
    }

    #[test]
    fn moments_are_dates_for_people_and_numbers_for_programs() {
        assert_eq!(shown("since", "1763705846000"), "2025-11-21T06:17:26Z");
        assert_eq!(json("since", "1763705846000"), json!(1_763_705_846_000_u64));
    }

    #[test]
    fn escapes_are_gone_and_repetitions_are_arrays() {
        let item = item(b"OK queue:a%20b h:k=v h:l=w\n");
        assert_eq!(item.json(), "{\"queue\":\"a b\",\"h\":[\"k=v\",\"l=w\"]}");
    }
}
