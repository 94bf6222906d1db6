//! Requests to change the topology, and the result of admitting one.

use crate::exchange::{BindTo, ExchangeOptions};
use crate::queue::{QueueOptions, QueuePolicies};
use crate::record::Record;

/// A request to change what exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology<'a> {
    /// Make a namespace.
    DeclareNamespace(&'a str),
    /// Make an exchange, or see that it exists like this.
    DeclareExchange(&'a str, ExchangeOptions<'a>),
    /// Remove an exchange with its bindings.
    DeleteExchange {
        /// Which.
        name: &'a str,
        /// Only if there is no binding from it.
        if_unused: bool,
    },
    /// Make a queue, or see that it exists like this.
    DeclareQueue(&'a str, QueueOptions),
    /// The same with any of its policies.
    DeclareQueueWith(&'a str, &'a QueuePolicies),
    /// Give a queue other policies. `durable` and `exclusive` stay as they are.
    ChangeQueue(&'a str, &'a QueuePolicies),
    /// Remove a queue with its messages.
    DeleteQueue {
        /// Which.
        name: &'a str,
        /// Only if it holds no message.
        if_empty: bool,
        /// Only if it has no subscription.
        if_unused: bool,
    },
    /// Make an exchange route to a queue or exchange.
    Bind {
        /// From.
        exchange: &'a str,
        /// To.
        to: BindTo<'a>,
        /// With this key.
        key: &'a [u8],
    },
    /// End that.
    Unbind {
        /// From.
        exchange: &'a str,
        /// To.
        to: BindTo<'a>,
        /// With this key.
        key: &'a [u8],
    },
}

/// What has to happen for an admitted request.
#[derive(Debug, Clone, PartialEq)]
pub enum Admission<'a> {
    /// Log this record, and apply it when it is committed.
    Log(Record<'a>),
    /// Nothing: it is so already.
    Done,
    /// The same is in flight: it is so once everything logged so far is committed.
    Pending,
}

/// What names begin with that the broker gives to queues.
pub(crate) const GIVEN: &str = "$q.";

/// Returns true for the name of a queue that a session may declare for itself without a permission.
pub(crate) fn is_generated(name: &str) -> bool {
    name.starts_with(GIVEN) || name.starts_with(crate::internal::REPLY)
}
