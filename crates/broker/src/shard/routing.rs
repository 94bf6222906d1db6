//! The state of a broker's copy of the routing table.

use courant_engine::{ExchangeId, ExchangePlace, SessionId};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::watch::Sender;
use tokio::time::Instant;

/// The right to route with a copy of the table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    pub(crate) end: Instant,
    /// Whether every shard has sent its first report.
    pub(crate) is_complete: bool,
}

/// The version that a copy has, and the end of its lease.
type CopyState = (Option<u64>, Instant);

/// The part of a shard that belongs to the routing table.
#[derive(Default)]
pub(crate) struct Routing {
    /// `None` until the first fetch.
    pub(crate) lease: Sender<Option<Lease>>,
    /// Counts the requests for a report.
    pub(crate) requested: Sender<u64>,
    /// The last of these requests that has been completed.
    pub(crate) reported: Sender<u64>,
    /// Whether some copies may lack a change that this one has.
    pub(crate) is_unconfirmed: AtomicBool,
    /// The unused exchanges that this shard is deleting, each with the version that its routes had
    /// when the deletion began.
    pub(crate) deletions: Sender<HashSet<(u64, ExchangePlace)>>,
    /// Held by the owner while it deletes an unused exchange. Further deletions queue here instead
    /// of at the listeners' lock, so that a client waits there for at most one of them.
    pub(crate) deletion_turn: tokio::sync::Mutex<()>,
    /// The auto-delete exchanges that clients have recently declared again, and the last such time.
    pub(crate) redeclared: Mutex<HashMap<ExchangeId, Instant>>,
    /// Tells whether no other node can have become the leader. Only a cluster sets it.
    pub(crate) is_leader: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// On shard 0, the last version that has been appended.
    pub(crate) appended: AtomicU64,
    /// On shard 0, notified after a record has changed the table or the layout.
    pub(crate) changes: Sender<()>,
    /// On shard 0, each copy by the session that fetches it. `None` stands for the copies of the
    /// previous leader.
    pub(crate) copies: Sender<HashMap<Option<SessionId>, CopyState>>,
}
