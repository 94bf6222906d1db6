//! Access to queue settings by name.
//!
//! One table drives parsing, listing, comparison, records, help and documentation. To add a
//! setting, add a field to [`QueuePolicies`] and a row to `policy/table.rs`.

mod table;

use crate::limits::{ARGUMENTS_BYTES_MAX, PRIORITY_DEFAULT_MAX};
use crate::setting::home::HOME_FORMAT;
use crate::setting::policies::{Backoff, CHANGED_FROM, QueuePolicies, weights_in};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::setting::policy::table::POLICIES;

/// The type of a setting's values.
///
/// In records, and wherever else a value is a number, `yes` is 1 and a keyword is its position in
/// the list, starting at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyForm {
    /// Yes or no.
    YesNo,
    /// A number of messages or attempts.
    Count,
    /// A number of bytes.
    Bytes,
    /// A duration in milliseconds.
    Milliseconds,
    /// One of these keywords, each paired with its description.
    Word(&'static [(&'static str, &'static str)]),
    /// A string.
    Text,
}

/// The description of one queue setting.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("{name}")]
pub struct Policy {
    /// The name that all protocols, files and commands use.
    pub name: &'static str,
    /// The type of its values.
    pub form: PolicyForm,
    /// The smallest and the largest value.
    pub range: (u64, u64),
    /// A description of the accepted values.
    pub takes: &'static str,
    /// A one-sentence description of the setting, without a final period.
    pub about: &'static str,
    /// Its tag in records, which is never reassigned. It is 0 for settings that records omit.
    tag: u8,
    access: Access,
}

/// The getter and setter of a setting.
#[derive(Clone, Copy)]
enum Access {
    Number(fn(&QueuePolicies) -> Option<u64>, fn(&mut QueuePolicies, u64)),
    Text(fn(&QueuePolicies) -> Option<&Arc<str>>, fn(&mut QueuePolicies, Arc<str>)),
}

/// The value of a queue setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyValue {
    /// A number, whose meaning depends on the setting's `form`.
    Number(u64),
    /// A string, for a setting whose `form` is text.
    Text(Arc<str>),
}

/// The reason why a value is invalid for a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadValue {
    /// The value has the wrong type or syntax.
    Form,
    /// The value, or the length of a string, is out of range.
    Range,
}

/// The last tag of the original record layout, in which every value is a number.
const LAST_OLD: u8 = 9;

/// The last tag of format 4.
const LAST_OF_VERSION_4: u8 = 17;
/// The last tag of format 5.
const LAST_OF_VERSION_5: u8 = 18;
/// The last tag of format 6.
const LAST_OF_VERSION_6: u8 = 25;
/// Marks a transient queue that is in the log. Its value is 1 if the queue is exclusive.
const TRANSIENT: u8 = 253;
/// These two tags are not settings. They record how the settings were declared.
const EXPLICIT: u8 = 254;
const ARGUMENTS: u8 = 255;
/// The storage format that keeps definitions as they were written.
pub const WRITTEN_FORMAT: u32 = 11;

/// These settings are fixed when a queue is declared.
pub(crate) const DECLARED_ONLY: [&str; 5] =
    ["durable", "exclusive", "auto_delete", "queue_type", "max_priority"];

/// Every declaration states these settings, because they decide how long the messages last.
const LIFETIME: [&str; 3] = ["durable", "exclusive", "auto_delete"];

const _: () = assert!(POLICIES[POLICIES.len() - 1].tag < CHANGED_FROM);

/// Records always contain this setting, because its default may change.
const VISIBILITY: u8 = 1;

impl Policy {
    /// Returns the setting with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        POLICIES.iter().find(|policy| policy.name == name)
    }

    /// Returns the setting's value in `policies`, or `None` if it is not set.
    pub fn get(&self, policies: &QueuePolicies) -> Option<PolicyValue> {
        match self.access {
            Access::Number(get, _) => get(policies).map(PolicyValue::Number),
            Access::Text(get, _) => get(policies).cloned().map(PolicyValue::Text),
        }
    }

    /// Returns the default value.
    pub fn usual(&self) -> Option<PolicyValue> {
        self.get(&QueuePolicies::default())
    }

    /// Returns the value if it differs from the default or was given to [`Self::set`]. A policy
    /// does not replace such a value.
    pub fn declared(&self, policies: &QueuePolicies) -> Option<PolicyValue> {
        let value = self.get(policies);
        if self.is_explicit_default(policies) || value != self.usual() { value } else { None }
    }

    pub(crate) fn is_explicit_default(&self, policies: &QueuePolicies) -> bool {
        policies.explicit & (1 << self.tag) != 0
    }

    /// Returns true if an operator has set or reset this setting, which overrides declarations.
    #[doc(hidden)]
    pub fn was_changed(&self, policies: &QueuePolicies) -> bool {
        policies.explicit & (1 << (CHANGED_FROM + self.tag)) != 0
    }

    /// Records that an operator has set or reset this setting.
    #[doc(hidden)]
    pub fn mark_changed(&self, policies: &mut QueuePolicies) {
        policies.explicit |= u64::from(self.tag != 0) << (CHANGED_FROM + self.tag);
    }

    /// Resets this setting to its default, which a policy can replace.
    pub fn reset(&self, policies: &mut QueuePolicies) {
        // The type comes first, because the ranges of other settings depend on it.
        let mut others = QueuePolicies::default();
        if self.name != "queue_type" {
            others.queue_type = policies.queue_type;
        }
        for policy in POLICIES.iter().filter(|policy| policy.name != self.name) {
            if let Some(value) = policy.get(policies) {
                // The value came from valid settings, so it is in range.
                let _ = policy.set(&mut others, value);
            }
        }
        others.explicit = policies.explicit & !(1 << self.tag);
        others.arguments = policies.arguments.take();
        *policies = others;
    }

    /// Returns the smallest value for a queue with these settings. It depends on the queue's type.
    fn min(&self, policies: &QueuePolicies) -> u64 {
        match self.name {
            "max_length" | "max_bytes" | "message_ttl" if policies.follows_rabbitmq() => 0,
            "expires" if policies.follows_rabbitmq() => 1,
            _ => self.range.0,
        }
    }

    /// Describes the values that a queue with these settings accepts. [`Self::takes`] describes
    /// those of a native queue.
    pub fn accepted(&self, policies: &QueuePolicies) -> String {
        let from = |min| format!("from {min} to ");
        self.takes.replacen(&from(self.range.0), &from(self.min(policies)), 1)
    }

    /// Validates a value and stores it in `policies`.
    pub fn set(&self, policies: &mut QueuePolicies, value: PolicyValue) -> Result<(), BadValue> {
        let range = self.min(policies)..=self.range.1;
        match (self.access, value) {
            (Access::Number(_, set), PolicyValue::Number(number)) if range.contains(&number) => {
                set(policies, number);
            }
            (Access::Text(_, set), PolicyValue::Text(text))
                if range.contains(&(text.len() as u64)) =>
            {
                let is_taken = match self.name {
                    "dead_letter" => QueuePolicies::is_destination(&text),
                    "key_weights" => weights_in(&text).is_some(),
                    _ => true,
                };
                if !is_taken {
                    return Err(BadValue::Form);
                }
                set(policies, text);
            }
            (Access::Number(..), PolicyValue::Text(_))
            | (Access::Text(..), PolicyValue::Number(_)) => return Err(BadValue::Form),
            _ => return Err(BadValue::Range),
        }
        // The default of `amqp_overflow` means that nothing was declared.
        let counts = !DECLARED_ONLY.contains(&self.name) && self.name != "amqp_overflow";
        policies.explicit &= !(1 << self.tag);
        policies.explicit |= u64::from(counts && self.get(policies) == self.usual()) << self.tag;
        Ok(())
    }

    /// Parses a value: `yes` or `no`, a keyword, a decimal number or a string, depending on `form`.
    pub fn parse(&self, text: &str) -> Result<PolicyValue, BadValue> {
        let value = match self.form {
            PolicyForm::YesNo => ["no", "yes"].iter().position(|word| *word == text),
            PolicyForm::Word(words) => {
                words.iter().position(|(word, _)| *word == text).map(|place| place + 1)
            }
            PolicyForm::Text => return Ok(PolicyValue::Text(text.into())),
            _ if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) => None,
            // A number that overflows is out of range, not malformed.
            _ => return text.parse().map(PolicyValue::Number).map_err(|_| BadValue::Range),
        };
        value.map(|value| PolicyValue::Number(value as u64)).ok_or(BadValue::Form)
    }

    /// Formats a value as text.
    pub fn text(&self, value: &PolicyValue) -> String {
        let value = match value {
            PolicyValue::Number(number) => *number,
            PolicyValue::Text(text) => return text.as_ref().to_owned(),
        };
        match self.form {
            PolicyForm::YesNo if value == 1 => "yes".to_owned(),
            PolicyForm::YesNo => "no".to_owned(),
            PolicyForm::Word(words) => {
                let place = usize::try_from(value).unwrap_or(0).wrapping_sub(1);
                words.get(place).map_or_default(|(word, _)| (*word).to_owned())
            }
            _ => value.to_string(),
        }
    }
}

impl PartialEq for Policy {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Policy {}

impl QueuePolicies {
    /// Returns true if every setting is within its range and no settings conflict.
    pub fn is_valid(&self) -> bool {
        let is_taken = |policy: &Policy| {
            let value = policy.get(self);
            value.is_none_or(|value| policy.set(&mut self.clone(), value).is_ok())
        };
        self.arguments.as_ref().is_none_or(|it| it.len() <= ARGUMENTS_BYTES_MAX)
            && POLICIES.iter().all(is_taken)
            && self.contradiction().is_none()
    }

    /// Returns a sentence that describes the first conflict between settings and how to fix it.
    pub fn contradiction(&self) -> Option<&'static str> {
        let has_key = self.dead_letter_key.is_some();
        let is_exponential = self.retry_backoff == Backoff::Exponential;
        let is_exchange = |to: &Arc<str>| to.starts_with("exchange:");
        let has_turns =
            self.key_concurrency.is_some() || self.key_rate.is_some() || self.key_weights.is_some();
        [
            (
                self.exclusive && self.durable,
                "an exclusive queue cannot be durable: declare it with durable off",
            ),
            (
                has_key && !self.dead_letter.as_ref().is_some_and(is_exchange),
                "dead_letter_key requires a dead-letter exchange: set dead_letter to exchange:NAME",
            ),
            (
                self.retry_delay_ms.is_none() && (is_exponential || self.retry_jitter),
                "retry_backoff and retry_jitter require a delay: set retry_delay too",
            ),
            (
                is_exponential && self.retry_delay_ms > Some(self.retry_delay_max_ms),
                "retry_delay exceeds retry_delay_max: lower retry_delay or raise retry_delay_max",
            ),
            (self.retains() && !self.durable, "retain needs a durable queue: leave durable on"),
            (
                !self.fair_share && has_turns,
                "key_concurrency, key_rate and key_weights require fair_share: turn it on too",
            ),
        ]
        .into_iter()
        .find_map(|(is_so, sentence)| is_so.then_some(sentence))
    }

    /// Returns the settings that differ from their defaults, with their values.
    pub fn chosen(&self) -> impl Iterator<Item = (&'static Policy, PolicyValue)> {
        let chosen = |policy: &'static Policy| {
            let value = policy.get(self).filter(|value| policy.usual().as_ref() != Some(value))?;
            Some((policy, value))
        };
        POLICIES.iter().filter_map(chosen)
    }

    /// Like [`Self::chosen`], but includes the settings that were explicitly set to their defaults.
    pub fn declared(&self) -> impl Iterator<Item = (&'static Policy, PolicyValue)> {
        POLICIES.iter().filter_map(|setting| Some((setting, setting.declared(self)?)))
    }

    /// Returns the first setting in which this declaration conflicts with an existing queue. It
    /// ignores the settings that the declaration omits, and those that an operator has changed.
    pub fn differing(&self, other: &Self) -> Option<&'static str> {
        let differs = |policy: &&Policy| {
            policy.get(self) != policy.get(other)
                && (LIFETIME.contains(&policy.name) || policy.declared(self).is_some())
                && !policy.was_changed(other)
        };
        POLICIES.iter().find(differs).map(|policy| policy.name)
    }

    /// Returns these settings with those of a declaration added, if it repeats all that earlier
    /// declarations have stated. The result is then the same as if it had come first.
    #[doc(hidden)]
    pub fn defined_by(&self, declaration: &Self) -> Option<Self> {
        let is_open = |it: &Policy| !LIFETIME.contains(&it.name) && !it.was_changed(self);
        // AMQP always sets the first two, and release 0.4.0 did not mark a pause as a change.
        let is_implied = |it: &Policy| ["queue_type", "max_priority", "paused"].contains(&it.name);
        let is_omitted = |it: &Policy| it.declared(declaration).is_none();
        if self.declared().any(|(it, _)| is_open(it) && !is_implied(it) && is_omitted(it)) {
            return None;
        }
        let mut all = self.clone();
        for (setting, value) in declaration.declared() {
            if is_open(setting) && setting.name != "queue_type" && setting.declared(self).is_none()
            {
                setting.set(&mut all, value).ok()?;
            }
        }
        (all.is_valid() && declaration.differing(&all).is_none()).then_some(all)
    }

    /// Returns the settings as records store them: tags and values, in ascending order of tag.
    pub fn tags(&self) -> impl Iterator<Item = (u8, PolicyValue)> {
        let settings = POLICIES.iter().filter(|policy| policy.tag != 0).filter_map(|policy| {
            let value = policy.get(self)?;
            let is_there = policy.tag == VISIBILITY || policy.usual().as_ref() != Some(&value);
            is_there.then_some((policy.tag, value))
        });
        let transient = (TRANSIENT, PolicyValue::Number(self.exclusive.into()));
        settings
            .chain((!self.durable).then_some(transient))
            .chain((self.explicit != 0).then_some((EXPLICIT, PolicyValue::Number(self.explicit))))
            .chain(self.arguments.clone().map(|text| (ARGUMENTS, PolicyValue::Text(text))))
    }

    /// Returns true if storing the settings needs format 11.
    pub fn needs_written_format(&self) -> bool {
        self.durable && (self.explicit != 0 || self.arguments.is_some())
    }

    /// Returns true if all settings fit the original record layout, which has tags 1 to 9.
    pub fn is_old(&self) -> bool {
        self.tags().all(|(tag, _)| tag <= LAST_OLD)
    }

    /// Returns the lowest data directory format that can store these settings.
    pub fn folder_version(&self) -> u32 {
        match self.tags().last() {
            _ if !self.durable => HOME_FORMAT,
            _ if self.needs_written_format() => WRITTEN_FORMAT,
            _ if self.max_priority > PRIORITY_DEFAULT_MAX => 7,
            Some((tag, _)) if tag > LAST_OF_VERSION_6 => 7,
            Some((tag, _)) if tag > LAST_OF_VERSION_5 => 6,
            Some((tag, _)) if tag > LAST_OF_VERSION_4 => 5,
            Some((tag, _)) if tag > LAST_OLD => 4,
            _ => 2,
        }
    }

    /// Returns the tags and numeric values of settings that [are old](Self::is_old).
    pub fn old_tags(&self) -> impl Iterator<Item = (u8, u64)> {
        self.tags().filter_map(|(tag, value)| match value {
            PolicyValue::Number(number) => Some((tag, number)),
            PolicyValue::Text(_) => None,
        })
    }

    /// Builds settings from the tags and numeric values of the original record layout.
    pub fn from_old_tags(tags: impl IntoIterator<Item = (u8, u64)>) -> Option<Self> {
        Self::from_tags(tags.into_iter().map(|(tag, value)| (tag, PolicyValue::Number(value))))
    }

    /// Encodes the settings for newer records. Each has a tag, a length (u16) and that many bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for (tag, value) in self.tags() {
            let number;
            let bytes: &[u8] = match &value {
                PolicyValue::Number(value) => {
                    number = value.to_le_bytes();
                    &number
                }
                PolicyValue::Text(text) => text.as_bytes(),
            };
            out.push(tag);
            out.extend_from_slice(&u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_le_bytes());
            out.extend_from_slice(bytes);
        }
    }

    /// Decodes the output of [`Self::encode`]. Returns `None` if the bytes are invalid.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut tags = Vec::new();
        while let Some((tag, rest)) = bytes.split_first() {
            let (len, rest) = rest.split_first_chunk()?;
            let (value, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
            let is_text = |it: &Policy| it.tag == *tag && it.form == PolicyForm::Text;
            tags.push(if *tag == ARGUMENTS || POLICIES.iter().any(is_text) {
                (*tag, PolicyValue::Text(std::str::from_utf8(value).ok()?.into()))
            } else {
                (*tag, PolicyValue::Number(u64::from_le_bytes(value.try_into().ok()?)))
            });
            bytes = rest;
        }
        Self::from_tags(tags)
    }

    /// Builds settings from tags and values.
    ///
    /// Returns `None` if a tag is unknown or out of order, or a value is invalid. Ranges are
    /// checked only for declarations, because a record may have been written when they were
    /// different.
    pub fn from_tags(tags: impl IntoIterator<Item = (u8, PolicyValue)>) -> Option<Self> {
        let mut policies = Self::default();
        let mut last = 0;
        for (tag, value) in tags {
            if tag <= last {
                return None;
            }
            last = tag;
            let setting = POLICIES.iter().find(|setting| setting.tag == tag);
            match (setting.map(|it| it.access), value.clone()) {
                (Some(Access::Number(_, set)), PolicyValue::Number(it)) => set(&mut policies, it),
                (Some(Access::Text(_, set)), PolicyValue::Text(it)) => set(&mut policies, it),
                (_, PolicyValue::Number(it @ 0..=1)) if tag == TRANSIENT => {
                    (policies.options.durable, policies.options.exclusive) = (false, it == 1);
                }
                (_, PolicyValue::Number(bits)) if tag == EXPLICIT => policies.explicit = bits,
                (_, PolicyValue::Text(text)) if tag == ARGUMENTS => policies.arguments = Some(text),
                _ => return None,
            }
            if setting.is_some_and(|it| it.get(&policies) != Some(value)) {
                return None;
            }
        }
        Some(policies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_of_every_policy_can_be_said_stored_and_compared() {
        let usual = QueuePolicies::default();
        let mut last = 0;
        for policy in POLICIES {
            let (min, max) = policy.range;
            let values = match policy.form {
                PolicyForm::Text if policy.name == "key_weights" => {
                    ["a=1", "b=2,c=3"].map(|text| PolicyValue::Text(text.into()))
                }
                PolicyForm::Text => ["none", "queue:q"].map(|text| PolicyValue::Text(text.into())),
                _ => [min, max].map(PolicyValue::Number),
            };
            for value in values {
                let mut policies = usual.clone();
                policy.set(&mut policies, value.clone()).unwrap();
                assert_eq!(policy.get(&policies), Some(value.clone()), "{policy:?}");
                assert_eq!(policy.parse(&policy.text(&value)), Ok(value.clone()), "{policy:?}");
                let is_usual = policy.usual() == Some(value);
                let chosen: Vec<_> = policies.chosen().map(|(policy, _)| policy.name).collect();
                assert_eq!(chosen, if is_usual { vec![] } else { vec![policy.name] });
                assert_eq!(policies.differing(&usual), (!is_usual).then_some(policy.name));
                if policy.tag != 0 {
                    let mut bytes = Vec::new();
                    policies.encode(&mut bytes);
                    assert_eq!(QueuePolicies::decode(&bytes), Some(policies));
                }
            }
            let mut policies = usual.clone();
            if policy.form != PolicyForm::Text {
                let beyond = PolicyValue::Number(max + 1);
                assert_eq!(policy.set(&mut policies, beyond), Err(BadValue::Range));
                assert_eq!(policy.parse("1e3"), Err(BadValue::Form));
            }
            assert_eq!(policies, usual);
            assert!(policy.tag == 0 && last == 0 || policy.tag == last + 1, "{policy:?}");
            last = policy.tag;
        }
    }

    #[test]
    fn tags_that_say_nothing_are_refused() {
        for tags in [vec![(2, 1), (2, 1)], vec![(5, 1 << 32)], vec![(6, 4)], vec![(200, 1)]] {
            let tags = tags.into_iter().map(|(tag, value)| (tag, PolicyValue::Number(value)));
            assert_eq!(QueuePolicies::from_tags(tags.clone()), None, "{tags:?}");
        }
    }
}
