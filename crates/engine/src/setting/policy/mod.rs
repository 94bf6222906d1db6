//! Queue policies by name. Parsing, listing, comparing, records, help and documentation follow from
//! one table: a new policy is a field of [`QueuePolicies`] and a row in `policy/table.rs`.

mod table;

use crate::limits::PRIORITY_DEFAULT_MAX;
use crate::setting::policies::{Backoff, QueuePolicies, weights_in};
use std::fmt;
use std::sync::Arc;

pub use crate::setting::policy::table::POLICIES;

/// What the values of a policy are. In records, and wherever a value is a number, `yes` is 1, and a
/// word is its place in the list, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyForm {
    /// Yes or no.
    YesNo,
    /// A number of messages or attempts.
    Count,
    /// A number of bytes.
    Bytes,
    /// A time in milliseconds.
    Milliseconds,
    /// One of these words; each with what it does.
    Word(&'static [(&'static str, &'static str)]),
    /// A text.
    Text,
}

/// One policy of a queue.
#[derive(Clone, Copy)]
pub struct Policy {
    /// What every protocol, file and command calls it.
    pub name: &'static str,
    /// What its values are.
    pub form: PolicyForm,
    /// The smallest and the largest value.
    pub range: (u64, u64),
    /// What it takes, in words.
    pub takes: &'static str,
    /// What it does, in one sentence without a full stop.
    pub about: &'static str,
    /// Its number in records, which never gets another meaning; 0 for what only transient queues
    /// have.
    tag: u8,
    access: Access,
}

/// How a policy is read and written.
#[derive(Clone, Copy)]
enum Access {
    Number(fn(&QueuePolicies) -> Option<u64>, fn(&mut QueuePolicies, u64)),
    Text(fn(&QueuePolicies) -> Option<&Arc<str>>, fn(&mut QueuePolicies, Arc<str>)),
}

/// The value of a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyValue {
    /// A number; what it means says the policy's form.
    Number(u64),
    /// A text, where the form is one.
    Text(Arc<str>),
}

/// Why a value is none of a policy's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadValue {
    /// It is no such value at all.
    Form,
    /// It is a number outside the range.
    Range,
}

/// The last tag that stands in records of commit 2a4f856, as a number.
const LAST_OLD: u8 = 9;

/// The last tag that stands in folders of version 4.
const LAST_OF_VERSION_4: u8 = 17;
/// The same of version 5.
const LAST_OF_VERSION_5: u8 = 18;
/// The last tag of format 6.
const LAST_OF_VERSION_6: u8 = 25;

/// Its number is always in the record: what is usual may change.
const VISIBILITY: u8 = 1;

impl Policy {
    /// The policy of that name.
    pub fn find(name: &str) -> Option<&'static Self> {
        POLICIES.iter().find(|policy| policy.name == name)
    }

    /// Its value in these policies; `None` where there is no such limit.
    pub fn get(&self, policies: &QueuePolicies) -> Option<PolicyValue> {
        match self.access {
            Access::Number(get, _) => get(policies).map(PolicyValue::Number),
            Access::Text(get, _) => get(policies).cloned().map(PolicyValue::Text),
        }
    }

    /// Its value where nobody chose one.
    pub fn usual(&self) -> Option<PolicyValue> {
        self.get(&QueuePolicies::default())
    }

    /// Puts the usual value in the place of the one that a queue has.
    pub fn reset(&self, policies: &mut QueuePolicies) {
        // The type comes first, because the ranges of other settings depend on it.
        let mut others = QueuePolicies::default();
        if self.name != "queue_type" {
            others.queue_type = policies.queue_type;
        }
        for policy in POLICIES.iter().filter(|policy| policy.name != self.name) {
            if let Some(value) = policy.get(policies) {
                // Its own value is within its range.
                let _ = policy.set(&mut others, value);
            }
        }
        *policies = others;
    }

    /// Puts a value into the policies, which have to take it.
    pub fn set(&self, policies: &mut QueuePolicies, value: PolicyValue) -> Result<(), BadValue> {
        let min = match self.name {
            "max_length" | "max_bytes" | "message_ttl" if policies.follows_rabbitmq() => 0,
            "expires" if policies.follows_rabbitmq() => 1,
            _ => self.range.0,
        };
        let range = min..=self.range.1;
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
        Ok(())
    }

    /// The value that a text stands for: `yes`, a word, digits, or itself.
    pub fn parse(&self, text: &str) -> Result<PolicyValue, BadValue> {
        let value = match self.form {
            PolicyForm::YesNo => ["no", "yes"].iter().position(|word| *word == text),
            PolicyForm::Word(words) => {
                words.iter().position(|(word, _)| *word == text).map(|place| place + 1)
            }
            PolicyForm::Text => return Ok(PolicyValue::Text(text.into())),
            _ if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) => None,
            // More digits than fit are a number, too.
            _ => return text.parse().map(PolicyValue::Number).map_err(|_| BadValue::Range),
        };
        value.map(|value| PolicyValue::Number(value as u64)).ok_or(BadValue::Form)
    }

    /// The text that stands for a value.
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
                words.get(place).map(|(word, _)| (*word).to_owned()).unwrap_or_default()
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

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl QueuePolicies {
    /// Returns true if every policy is within its range, and they go together.
    pub fn is_valid(&self) -> bool {
        let is_taken = |policy: &Policy| {
            let value = policy.get(self);
            value.is_none_or(|value| policy.set(&mut self.clone(), value).is_ok())
        };
        POLICIES.iter().all(is_taken) && self.contradiction().is_none()
    }

    /// What does not go together, and what to do, in a sentence.
    pub fn contradiction(&self) -> Option<&'static str> {
        let has_key = self.dead_letter_key.is_some();
        let is_exponential = self.retry_backoff == Backoff::Exponential;
        let is_exchange = |to: &Arc<str>| to.starts_with("exchange:");
        let has_turns =
            self.key_concurrency.is_some() || self.key_rate.is_some() || self.key_weights.is_some();
        [
            (
                self.exclusive && self.durable,
                "an exclusive queue ends with its connection: make it with durable off",
            ),
            (
                has_key && !self.dead_letter.as_ref().is_some_and(is_exchange),
                "dead_letter_key is for an exchange: say dead_letter exchange:NAME too",
            ),
            (
                self.retry_delay_ms.is_none() && (is_exponential || self.retry_jitter),
                "retry_backoff and retry_jitter are about retry_delay: say that too",
            ),
            (
                is_exponential && self.retry_delay_ms > Some(self.retry_delay_max_ms),
                "retry_delay is above retry_delay_max: choose a shorter one, or raise the other",
            ),
            (self.retains() && !self.durable, "retain needs a durable queue: leave durable on"),
            (
                !self.fair_share && has_turns,
                "key_concurrency, key_rate and key_weights are about fair_share: say that too",
            ),
        ]
        .into_iter()
        .find_map(|(is_so, sentence)| is_so.then_some(sentence))
    }

    /// The policies that are not the usual ones, with their values.
    pub fn chosen(&self) -> impl Iterator<Item = (&'static Policy, PolicyValue)> {
        let chosen = |policy: &'static Policy| {
            let value = policy.get(self).filter(|value| policy.usual().as_ref() != Some(value))?;
            Some((policy, value))
        };
        POLICIES.iter().filter_map(chosen)
    }

    /// Returns the first setting in which this declaration differs from an existing queue. The
    /// settings that come from AMQP count only if the declaration names them.
    pub fn differing(&self, other: &Self) -> Option<&'static str> {
        let differs = |policy: &&Policy| {
            let value = policy.get(self);
            value != policy.get(other)
                && (policy.tag <= LAST_OF_VERSION_6 || value != policy.usual())
        };
        POLICIES.iter().find(differs).map(|policy| policy.name)
    }

    /// The policies of a durable queue as they stand in a record: tags that rise, and their values.
    pub fn tags(&self) -> impl Iterator<Item = (u8, PolicyValue)> {
        POLICIES.iter().filter(|policy| policy.tag != 0).filter_map(|policy| {
            let value = policy.get(self)?;
            let is_there = policy.tag == VISIBILITY || policy.usual().as_ref() != Some(&value);
            is_there.then_some((policy.tag, value))
        })
    }

    /// Returns true if commit 2a4f856 knows all of them.
    pub fn is_old(&self) -> bool {
        self.tags().all(|(tag, _)| tag <= LAST_OLD)
    }

    /// The version of a folder whose readers know all of them.
    pub fn folder_version(&self) -> u32 {
        match self.tags().last() {
            _ if self.max_priority > PRIORITY_DEFAULT_MAX => 7,
            Some((tag, _)) if tag > LAST_OF_VERSION_6 => 7,
            Some((tag, _)) if tag > LAST_OF_VERSION_5 => 6,
            Some((tag, _)) if tag > LAST_OF_VERSION_4 => 5,
            Some((tag, _)) if tag > LAST_OLD => 4,
            _ => 2,
        }
    }

    /// The tags and numbers of policies that [are old](Self::is_old).
    pub fn old_tags(&self) -> impl Iterator<Item = (u8, u64)> {
        self.tags().filter_map(|(tag, value)| match value {
            PolicyValue::Number(number) => Some((tag, number)),
            PolicyValue::Text(_) => None,
        })
    }

    /// The policies that such tags and numbers stand for.
    pub fn from_old_tags(tags: impl IntoIterator<Item = (u8, u64)>) -> Option<Self> {
        Self::from_tags(tags.into_iter().map(|(tag, value)| (tag, PolicyValue::Number(value))))
    }

    /// Writes them as later records have them: a tag, a length (u16) and so many bytes for each.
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

    /// Reads what [`Self::encode`] wrote; `None` if it is something else.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut tags = Vec::new();
        while let Some((tag, rest)) = bytes.split_first() {
            let (len, rest) = rest.split_first_chunk()?;
            let (value, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
            let policy = POLICIES.iter().find(|policy| policy.tag == *tag)?;
            tags.push(match policy.access {
                Access::Number(..) => {
                    (*tag, PolicyValue::Number(u64::from_le_bytes(value.try_into().ok()?)))
                }
                Access::Text(..) => {
                    (*tag, PolicyValue::Text(std::str::from_utf8(value).ok()?.into()))
                }
            });
            bytes = rest;
        }
        Self::from_tags(tags)
    }

    /// The policies that such tags stand for; `None` if one is not known, does not rise, or has a
    /// value that is none. Ranges are for what is declared: a record may have been written when
    /// they were others.
    pub fn from_tags(tags: impl IntoIterator<Item = (u8, PolicyValue)>) -> Option<Self> {
        let mut policies = Self::default();
        let mut last = 0;
        for (tag, value) in tags {
            if tag <= last {
                return None;
            }
            last = tag;
            let policy = POLICIES.iter().find(|policy| policy.tag == tag)?;
            match (policy.access, value.clone()) {
                (Access::Number(_, set), PolicyValue::Number(number)) => set(&mut policies, number),
                (Access::Text(_, set), PolicyValue::Text(text)) => set(&mut policies, text),
                _ => return None,
            }
            if policy.get(&policies) != Some(value) {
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
