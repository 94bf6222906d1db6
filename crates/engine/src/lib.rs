//! Courant's engine: a deterministic state machine for exchanges, queues and deliveries.
//!
//! It takes requests and the time, and returns records and effects. It has no clock, I/O, threads
//! or randomness, so the same records lead to the same state after a restart, on a follower, and in
//! a newer version.
//!
//! Start with [`record`] (the facts that are logged), [`queue`], [`delivery`] (the life of one
//! delivery) and [`engine`] (which admits requests and applies records).

pub mod access;
mod admin;
#[doc(hidden)]
pub mod bugs;
pub mod collections;
pub mod conditions;
mod consume;
pub mod delivery;
pub mod effect;
pub mod engine;
pub mod exchange;
mod id;
pub mod internal;
pub mod limits;
mod maintenance;
pub mod message;
pub mod name;
pub mod partition;
mod publish;
pub mod queue;
pub mod record;
pub mod refusal;
mod setting;
pub mod snapshot;
mod state;

#[cfg(test)]
#[path = "../tests/it/log.rs"]
mod log;
/// The model test runs here too, because unit tests are built with small chunks.
#[cfg(test)]
#[path = "../tests/it/model/mod.rs"]
mod model;
#[cfg(test)]
extern crate self as courant_engine;

#[doc(hidden)]
pub use maintenance::live_set as living;
#[doc(hidden)]
pub use state::{session, subscription, task as worker, volatile as floor};

pub use access::{Grant, Operation, Operations, Principal};
pub use admin::browse::{MessageState, Seen};
pub use admin::connections::{ListedSession, ListedSubscription, Slots};
pub use admin::copies::{LocalCopy, Original};
pub use admin::follow::Descendants;
pub use admin::list::{BindingPlace, ListedBinding, ListedExchange, ListedQueue, Part};
pub use admin::owner::Unbound;
pub use admin::push::ListedPush;
pub use admin::rewind::{Decided, Since};
pub use admin::route_preview::Trace;
pub use admin::routing_report::RoutingChange;
pub use admin::sample::{Holder, Round, SampledQueue};
pub use conditions::{Conditions, NEVER};
pub use consume::moving::DEAD_LETTERS_MAX;
#[doc(hidden)]
pub use consume::resume::Restored;
pub use consume::settle::{excerpt, split_details};
pub use delivery::{Attempts, Cause, Handle, Lease, ReturnCause, Selector, Verdict};
pub use effect::{Cancelled, Delivery, DeliveryRun, Dropped, Effects};
pub use engine::Engine;
pub use exchange::headers::{HeaderFilter, HeaderMode};
pub use exchange::{BindTo, ExchangeExtras, ExchangeKind, ExchangeOptions, ExchangeSpec};
pub use id::SessionId;
pub use id::SubscriptionId;
pub use id::WorkerId;
pub use internal::role::{QueueContents, QueueOwner, QueueRole, dead_letter_queue};
pub use limits::PRIORITY_MAX;
pub use maintenance::live_set::{LiveCursor, Living};
pub use maintenance::rebuild::Rebuilt;
pub use message::{Header, MessageId, Properties, Value};
pub use name::{ExchangeId, Name, NameError, NamespaceId, QueueId};
pub use publish::cache_warming::AHEAD;
pub use publish::capacity::{NoRoom, PartialRoute};
pub use publish::output::{Output, OutputCapacity, WaitStage};
pub use queue::failures::{Duplicates, Failures, Repeated};
pub use queue::page::{Cold, LoadError, Page, PageError};
pub use queue::totals::Totals;
pub use queue::usage::IndexUsage;
pub use queue::{
    AmqpOverflow, Backoff, BadValue, DeadLetters, Leaving, Left, Overflow, POLICIES, Policy,
    PolicyForm, PolicyValue, QueueCounts, QueueOptions, QueuePolicies, QueueType,
};
pub use record::UsedKey;
pub use record::WorkerKind;
pub use record::{Back, Origin, Record};
pub use refusal::{Closes, Refusal, Retry};
pub use setting::accounts::{ACCOUNTS_FORMAT, Account, Accounts};
pub use setting::definition::{Definition, LABEL_NOTE, NamespaceState, split_label};
#[doc(hidden)]
pub use setting::home::{HOME_FORMAT, Handled, Home, HomeChange};
pub use setting::policy::WRITTEN_FORMAT;
pub use setting::push::Push;
pub use setting::rule::{AppliedPolicies, ApplyTo, PolicyRule};
pub use snapshot::{EXTENDED_SNAPSHOT_FORMAT, OUTDATED, RestoreError, Snapshot};
pub use state::dedup::DEDUP_KEYS_MAX;
pub use state::denial::{Denial, LastDenial};
pub use state::plan::Plan;
pub use state::quota::Quotas;
pub use state::route::{Publish, Route, RouteBy};
pub use state::routing_table::{ExchangePlace, RoutingEntry, RoutingItem, RoutingTable};
pub use state::schedule::{SCHEDULES_MAX, Schedule};
#[doc(hidden)]
pub use state::serialized::SentTopology;
pub use state::session::Presence;
#[doc(hidden)]
pub use state::session::QueueUse;
pub use state::subscription::{Settling, SubscribeOptions};
pub use state::task::Progress;
pub use state::topology::{Admission, Topology};
pub use state::volatile::Closed;
