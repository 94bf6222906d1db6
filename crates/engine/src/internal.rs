//! The names of the queues in which the broker keeps MQTT state.
//!
//! Clients cannot declare a name that begins with `$`. A client ID is always the last part of a
//! name, so no ID can produce the name of another client's queue or of a shared one.

/// The prefix of every internal queue.
pub const PREFIX: &str = "$mqtt/";

/// The queue of retained messages.
pub const RETAINED: &str = "$mqtt/retained";

/// The queue of wills.
pub const WILLS: &str = "$mqtt/wills";

/// The prefix of the queue that holds a client's messages.
pub const SESSION: &str = "$mqtt/session/";

/// The prefix of the queue that holds a client's subscriptions and `QoS` 2 state.
pub const STATE: &str = "$mqtt/state/";

/// Returns true for the name of an internal queue.
pub fn is_internal(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Returns true for an internal queue that holds the broker's records instead of deliveries.
pub fn holds_records(name: &str) -> bool {
    is_internal(name) && !name.starts_with(SESSION)
}
