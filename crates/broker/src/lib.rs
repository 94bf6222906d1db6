//! Courant as a library: a message broker that runs inside your program.
//!
//! [`Broker::open`] opens a data directory, and [`Broker::in_memory`] runs without one.
//! [`Broker::open_tables`] keeps the data in a database, as does `Broker::open_url` with the `sql`
//! feature.
//! [`Broker::session`] starts a session in this process. [`Broker::attach`] starts one for a
//! protocol adapter, which supplies its own [`Outlet`]. Sessions run on the caller's tokio runtime,
//! and the broker starts a few threads for disk I/O and background work.
//!
//! A message that is confirmed as [`ConfirmLevel::Committed`] is on disk, and consumers of a
//! durable queue never see a message that a crash could undo. Live subscriptions receive messages
//! at once and at most once. [`StatsSnapshot`] counts the messages that they miss and that
//! consumers reject.
//!
//! Enums that are returned may gain variants in later releases, so match them with a `_` arm.

pub mod access;
mod admin;
pub mod backup;
mod broker;
mod clock;
pub mod cluster;
mod delivery;
mod error;
pub mod inspect;
mod jobs;
pub mod limits;
mod log;
pub mod memory;
mod message;
mod options;
pub mod persistent;
mod platform;
pub mod push;
mod schedule;
mod session;
mod shard;
mod sharding;
mod stats;
#[cfg(feature = "testing")]
pub mod testing;

pub use access::{Access, AccessError, AccessOptions, Credentials, RoleOptions, UserOptions};
pub use admin::browse::BrowsedMessage;
pub use admin::connections::{
    ChannelReport, Listening, SessionReport, SubscriptionPlace, SubscriptionReport,
};
#[doc(hidden)]
pub use admin::convert;
pub use admin::explain::Finding;
#[doc(hidden)]
pub use admin::handlers::lists::{list_fields, object_fields};
pub use admin::metrics::{Metrics, QueueMetrics};
#[doc(hidden)]
pub use admin::overview::NOTICES;
pub use admin::overview::{
    Find, FoundQueue, History, Memory, Overview, SortBy, Stuck, View, Volume,
};
pub use admin::redrive::{Chosen, DeadGroup, Died, RedriveRequest};
pub use admin::route_preview::Trace;
pub use admin::router::lookups::Routed;
pub use admin::router::merged::{Details, Entry, EntryPage, Merged, QueueActivity, StoredTotals};
pub use admin::{
    AdminAnswer, AdminRequest, BindingRule, Collection, Item, ListRequest, Page, Resource,
};
pub use broker::database::SqlOptions;
pub use broker::{Broker, Opened, UserReport, copy};
#[doc(hidden)]
pub use clock::wall_ms;
pub use clock::{EngineTime, Now, WallTime};
pub use courant_engine::Since;
pub use courant_engine::Topology;
pub use courant_engine::access::Pattern;
#[doc(hidden)]
pub use courant_engine::collections::OrderBy;
pub use courant_engine::exchange::{ALL_TOPICS, Target, has_wildcard};
pub use courant_engine::internal::REPLY as REPLY_ADDRESS_PREFIX;
#[doc(hidden)]
pub use courant_engine::internal::role as queue_role;
pub use courant_engine::internal::role::subscriber_queue;
pub use courant_engine::{
    AmqpOverflow, AppliedPolicies, ApplyTo, ExchangeExtras, PolicyRule, QueueType,
};
pub use courant_engine::{
    Backoff, BadValue, DeadLetters, MessageState, POLICIES, Policy, PolicyForm, PolicyValue,
    QueuePolicies, dead_letter_queue,
};
pub use courant_engine::{
    BindTo, Cause, Closes, ExchangeKind, ExchangeOptions, Handle, Header, HeaderFilter, HeaderMode,
    Lease, MessageId, Overflow, Properties, QueueCounts, QueueOptions, Refusal, Retry, Selector,
    Settling, SubscribeOptions, Value, Verdict,
};
pub use courant_engine::{
    BindingPlace, ExchangeId, ListedBinding, ListedExchange, ListedQueue, ListedSession,
    ListedSubscription, Name, QueueId, SessionId,
};
pub use courant_engine::{Grant, Operation, Operations, Principal};
pub use courant_engine::{LABEL_NOTE, split_label};
/// The requests and answers of [`Session::execute`].
pub use courant_wire::admin as model;
pub use delivery::client_info::{Client, SubscriptionNames};
pub use delivery::outbox::Outbox;
pub use delivery::outlet::{Discard, Flush, LiveFormat, LiveMessage, Message, Outlet, Tag};
pub use error::Refused;
pub use error::{CloseError, OpenError};
pub use jobs::history::Point;
pub use jobs::report::WorkerReport;
pub use jobs::sample::Rates;
pub use message::amqp_extension::AmqpExtension;
pub use message::confirm::{Confirm, ConfirmLevel};
pub use message::dead_letter::DEAD_LETTER_HEADERS;
#[doc(hidden)]
pub use message::dead_letter::Hop;
pub use message::destination::Destination;
pub use message::envelope::FirstId;
#[doc(hidden)]
pub use message::envelope::{encode_properties, split_properties};
pub use options::Options;
pub use options::quota::Limits;
#[doc(hidden)]
pub use platform::tasks;
pub use schedule::calendar::Calendar;
pub use schedule::{Missed, ScheduleChange, ScheduleMessage, ScheduleReport};
pub use session::Session;
pub use session::embedded::{Delivered, EmbeddedSession, Subscription};
#[doc(hidden)]
pub use session::local::backpressure::FULL_QUEUE_WAIT;
pub use session::local::claim::Claimed;
#[doc(hidden)]
pub use session::local::output::Confirms;
pub use session::local::publish::{Backpressure, DestinationId, Outgoing, Published};
#[doc(hidden)]
pub use session::local::publish_mode as mode;
pub use session::local::subscribe::Subscribed;
pub use session::local::transaction::{Targets, TransactionError};
pub use session::router::credit::CreditSplit;
pub use stats::alarm::Alarm;
pub use stats::components::{Component, Components, Note, Reading};
pub use stats::histogram::Histogram;
pub use stats::losses::Reporter;
pub use stats::{Stats, StatsSnapshot};
pub use stats::{audit, span};

pub use courant_storage::Ticket;
#[doc(inline)]
pub use courant_storage::tables::contract as tables;

// The former names of types, kept so that existing programs compile.
#[doc(hidden)]
pub use {Backpressure as Room, ConfirmLevel as Level, TransactionError as Undone};
