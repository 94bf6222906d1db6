//! The connection to the broker, and the task that owns it.
//!
//! Callers encode their messages and acks into the `outbox`, in `batch`es. The `task` sends them
//! over a `link`, keeps its state in `flight`, `subscriptions` and `requests`, and handles incoming
//! frames in `replies`. `dial` chooses the address, and `accept` waits for the broker instead.
//! The `watchdog` detects a frozen node.

pub(crate) mod accept;
pub(crate) mod batch;
pub(crate) mod dial;
pub(crate) mod flight;
pub(crate) mod link;
pub(crate) mod outbox;
pub(crate) mod replies;
pub(crate) mod requests;
pub(crate) mod subscriptions;
pub(crate) mod task;
pub(crate) mod ticket;
pub(crate) mod transport;
pub(crate) mod trust;
pub(crate) mod watchdog;
