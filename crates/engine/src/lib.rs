//! Courant's engine: a deterministic state machine for exchanges, queues and deliveries.
//!
//! It takes requests and the time, and gives records and effects. It has no clock, no I/O, no
//! threads and no randomness, so that the same records always lead to the same state: after a
//! restart, on a follower, and in a newer version.
//!
//! Reading order: [`name`] and [`message`] (the nouns), [`record`] (the facts that are logged),
//! [`queue`] (what a queue is), `ledger.rs` (what follows from records alone, beside the messages),
//! [`floor`] (what belongs to this process: sessions, subscriptions, credit, leases), [`engine`]
//! (where requests are admitted and records applied), [`delivery`] (the life of one delivery),
//! [`snapshot`] (what records left behind, in writing).

pub mod access;
mod ahead;
mod binding;
mod browse;
mod cold;
pub mod conditions;
mod corrupt;
mod credit;
mod dedup;
pub mod delivery;
mod dispatch;
pub mod effect;
pub mod engine;
pub mod exchange;
pub mod floor;
mod ledger;
pub mod limits;
mod list;
pub mod living;
pub mod message;
mod moving;
pub mod name;
pub mod queue;
mod queues;
mod quota;
pub mod record;
pub mod refusal;
mod revocation;
mod rewind;
mod room;
mod roster;
mod route;
mod sample;
mod schedule;
pub mod session;
mod settle;
mod settle_in;
pub mod slab;
pub mod snapshot;
mod subscribe;
pub mod subscription;
mod topology;
mod trace;
mod watch;
pub mod worker;

#[cfg(test)]
#[path = "../tests/it/log.rs"]
mod log;
/// The model test runs here too, because unit tests are built with small chunks.
#[cfg(test)]
#[path = "../tests/it/model/mod.rs"]
mod model;
#[cfg(test)]
extern crate self as courant_engine;

pub use access::{Grant, Operation, Operations, Principal};
pub use ahead::AHEAD;
pub use browse::{MessageState, Seen};
pub use cold::Rebuilt;
pub use conditions::{Conditions, NEVER, PRIORITY_MAX};
pub use dedup::{DEDUP_KEYS_MAX, UsedKey};
pub use delivery::{Attempts, Cause, Handle, Lease, ReturnCause, Selector, Verdict};
pub use effect::{Cancelled, Delivery, DeliveryRun, Effects};
pub use engine::Engine;
pub use exchange::headers::{HeaderFilter, HeaderMode};
pub use exchange::{BindTo, ExchangeKind, ExchangeOptions, ExchangeSpec};
pub use floor::SessionId;
pub use list::{BindingPlace, ListedBinding, ListedExchange, ListedQueue, Part};
pub use living::{LiveCursor, Living};
pub use message::{Header, MessageId, Properties, Value};
pub use moving::{DEAD_LETTERS_MAX, dead_letter_queue};
pub use name::{ExchangeId, Name, NameError, NamespaceId, QueueId};
pub use queue::{
    Backoff, BadValue, DeadLetters, Leaving, Left, Overflow, POLICIES, Policy, PolicyForm,
    PolicyValue, QueueCounts, QueueOptions, QueuePolicies,
};
pub use quota::Quotas;
pub use record::{Back, Origin, Record};
pub use refusal::{Closes, Refusal, Retry};
pub use rewind::{Decided, Since};
pub use room::NoRoom;
pub use roster::{ListedSession, ListedSubscription, Slots};
pub use route::{Publish, Route};
pub use sample::{Round, SampledQueue, Totals};
pub use schedule::{SCHEDULES_MAX, Schedule};
pub use settle::excerpt;
pub use snapshot::page::{Cold, LoadError, Page, PageError};
pub use snapshot::{OUTDATED, RestoreError, Snapshot};
pub use subscription::{Settling, SubscribeOptions, SubscriptionId};
pub use topology::{Admission, Topology};
pub use trace::Trace;
pub use watch::Closed;
pub use worker::{Progress, WorkerId, WorkerKind};
