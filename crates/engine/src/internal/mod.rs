//! The names of the queues in which the broker keeps MQTT state, delayed messages and receipts.
//!
//! Clients cannot declare a name that begins with `$`. A client ID is always the last part of a
//! name, so no ID can produce the name of another client's queue or of a shared one.

pub mod role;

use role::{QueueContents, QueueRole};

/// The prefix of the internal queues for MQTT.
pub const PREFIX: &str = "$mqtt/";

/// The queue of retained messages.
pub const RETAINED: &str = "$mqtt/retained";

/// The queue of wills.
pub const WILLS: &str = "$mqtt/wills";

/// The prefix of the queue that holds a client's messages.
pub const SESSION: &str = "$mqtt/session/";

/// The prefix of the queue that holds a client's subscriptions and `QoS` 2 state.
pub const STATE: &str = "$mqtt/state/";

/// The prefix of the queue in which a delayed exchange holds its messages. The exchange's ID
/// follows.
pub const DELAYED: &str = "$delayed/";

/// The prefix of the queue that holds the receipts of an outbox relay. No permission reaches it.
pub const RECEIPTS: &str = "$outbox/";

/// The prefix of a direct reply-to address. The rest of the name is a secret, so the address serves
/// as the permission to reply.
pub const REPLY: &str = "amq.rabbitmq.reply-to.";

/// The prefix of the queue behind a topic subscription. Clients cannot look it up by name.
pub(crate) const SESSION_QUEUE: &str = "$session.";

/// Returns true for the name of an internal queue.
pub fn is_internal(name: &str) -> bool {
    name.starts_with('$') && QueueRole::of_name(name).is_internal()
}

/// Returns the prefix that makes a name internal, if it has one.
pub(crate) fn prefix_of(name: &str) -> Option<&'static str> {
    [PREFIX, DELAYED, RECEIPTS].into_iter().find(|prefix| name.starts_with(prefix))
}

/// Returns true for an internal queue that holds the broker's records instead of deliveries.
pub fn holds_records(name: &str) -> bool {
    name.starts_with('$') && QueueRole::of_name(name).contents() == QueueContents::Records
}
