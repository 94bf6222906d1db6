//! The role of a queue, and the object that it belongs to.
//!
//! A role is derived and never stored. Features match on it without a wildcard, so a new role does
//! not compile until each has decided how to treat it. See `docs/decisions/queue-roles.md`.

use super::{DELAYED, PREFIX, RECEIPTS, SESSION, SESSION_QUEUE, STATE, is_internal};
use crate::limits::NAME_BYTES_MAX;

const DEAD_SUFFIX: &str = "/dead";
const RESULTS_SUFFIX: &str = "/results";

/// The purpose of a queue. Later releases add roles, so this type is not part of the stable API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueRole {
    /// It belongs to no other object.
    Ordinary,
    /// `QUEUE/dead` holds the dead letters of a queue.
    DeadLetters,
    /// `QUEUE/results` holds the results of a queue's jobs.
    Results,
    /// `TOPIC/NAME` holds the messages of a durable subscriber.
    Subscriber {
        /// The length of `TOPIC`, because both parts can contain a `/`.
        topic_bytes: u8,
    },
    /// It holds the messages of a topic subscription that has no name.
    Subscription,
    /// It holds the messages for an MQTT client.
    MqttSession,
    /// It holds the subscriptions and the `QoS` 2 state of an MQTT client.
    MqttState,
    /// It holds the messages of a delayed exchange until they are due.
    Delayed,
    /// It holds retained messages, wills or the receipts of an outbox relay.
    Records,
}

/// The object that a queue belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueOwner<'a> {
    /// Another queue.
    Queue(&'a str),
    /// A topic or an exchange.
    Topic(&'a str),
    /// The MQTT client with this ID.
    MqttClient(&'a str),
    /// The delayed exchange with this ID.
    DelayedExchange(u32),
}

impl QueueRole {
    /// Returns the role that a name claims. Only the engine can tell whether `A/B` is a subscriber,
    /// and whether `A/results` has an owner.
    pub fn of_name(name: &str) -> Self {
        const RESERVED: [(&str, QueueRole); 6] = [
            (SESSION, QueueRole::MqttSession),
            (STATE, QueueRole::MqttState),
            (PREFIX, QueueRole::Records),
            (RECEIPTS, QueueRole::Records),
            (DELAYED, QueueRole::Delayed),
            (SESSION_QUEUE, QueueRole::Subscription),
        ];
        // Prefixes come first, because a client ID can end in anything.
        match RESERVED.iter().find(|(prefix, _)| name.starts_with(prefix)) {
            Some((_, role)) => *role,
            None if name.ends_with(DEAD_SUFFIX) => Self::DeadLetters,
            None if name.ends_with(RESULTS_SUFFIX) => Self::Results,
            None => Self::Ordinary,
        }
    }

    /// Returns the owner of the queue `name`, which has this role. The owner need not exist.
    pub fn owner(self, name: &str) -> Option<QueueOwner<'_>> {
        Some(match self {
            Self::DeadLetters => QueueOwner::Queue(name.strip_suffix(DEAD_SUFFIX)?),
            Self::Results => QueueOwner::Queue(name.strip_suffix(RESULTS_SUFFIX)?),
            Self::Subscriber { topic_bytes } => {
                QueueOwner::Topic(name.get(..usize::from(topic_bytes))?)
            }
            Self::MqttSession => QueueOwner::MqttClient(name.strip_prefix(SESSION)?),
            Self::MqttState => QueueOwner::MqttClient(name.strip_prefix(STATE)?),
            Self::Delayed => QueueOwner::DelayedExchange(name.strip_prefix(DELAYED)?.parse().ok()?),
            Self::Ordinary | Self::Subscription | Self::Records => return None,
        })
    }

    /// Like [`Self::owner`], if the owner is a queue.
    pub fn owning_queue(self, name: &str) -> Option<&str> {
        match self.owner(name)? {
            QueueOwner::Queue(queue) => Some(queue),
            QueueOwner::Topic(_) | QueueOwner::MqttClient(_) | QueueOwner::DelayedExchange(_) => {
                None
            }
        }
    }

    /// Returns true if lists and metrics omit the queue, wildcards in permissions do not grant its
    /// use, and it stays on the shard that has created it.
    pub fn is_internal(self) -> bool {
        match self {
            Self::MqttSession | Self::MqttState | Self::Delayed | Self::Records => true,
            Self::Ordinary
            | Self::DeadLetters
            | Self::Results
            | Self::Subscriber { .. }
            | Self::Subscription => false,
        }
    }

    /// Returns what the queue's messages are, which decides how they are counted and reported.
    pub fn contents(self) -> QueueContents {
        match self {
            Self::Ordinary
            | Self::Subscriber { .. }
            | Self::Subscription
            | Self::MqttSession
            | Self::Delayed => QueueContents::Work,
            Self::DeadLetters => QueueContents::DeadLetters,
            Self::Results => QueueContents::Results,
            Self::MqttState | Self::Records => QueueContents::Records,
        }
    }
}

/// What the messages of a queue are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueContents {
    /// They wait for a consumer.
    Work,
    /// They wait for an operator.
    DeadLetters,
    /// They are read in place until they expire.
    Results,
    /// They are the broker's own state.
    Records,
}

impl QueueContents {
    /// Returns true if the messages count as ready and as published in sums, charts and alerts.
    pub fn is_backlog(self) -> bool {
        match self {
            Self::Work | Self::DeadLetters => true,
            Self::Results | Self::Records => false,
        }
    }
}

/// Returns the name of a queue's default dead-letter queue.
pub fn dead_letter_queue(name: &str) -> String {
    // With the `$`, this would be the name of another MQTT client's queue.
    let name = if is_internal(name) { name.trim_start_matches('$') } else { name };
    let end = name.floor_char_boundary(NAME_BYTES_MAX - DEAD_SUFFIX.len());
    format!("{}{DEAD_SUFFIX}", &name[..end])
}

/// Returns the name of the queue that holds the results of a queue's jobs.
pub fn results_queue(name: &str) -> String {
    format!("{name}{RESULTS_SUFFIX}")
}

/// Returns the name of a durable subscriber's queue.
pub fn subscriber_queue(topic: &str, name: &str) -> String {
    format!("{topic}/{name}")
}

/// Returns `NAME` if a queue is called `TOPIC/NAME`.
pub fn subscriber_name<'a>(topic: &str, queue: &'a str) -> Option<&'a str> {
    queue.strip_prefix(topic)?.strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::{SHARDS_MAX, shard_of};

    #[test]
    fn a_queue_is_on_the_shard_of_its_owner() {
        for owner in ["pay", "news/archive", "a.*", "$q.1.2", &"x".repeat(240)] {
            let names =
                [dead_letter_queue(owner), results_queue(owner), subscriber_queue(owner, "a")];
            for name in &names {
                assert_eq!(shard_of("/", name, SHARDS_MAX), shard_of("/", owner, SHARDS_MAX));
            }
            for name in &names[..2] {
                assert_eq!(QueueRole::of_name(name).owning_queue(name), Some(owner));
            }
        }
    }

    #[test]
    fn a_client_id_cannot_choose_a_role() {
        let name = "$mqtt/session/a/results";
        assert_eq!(QueueRole::of_name(name).owner(name), Some(QueueOwner::MqttClient("a/results")));
    }
}
