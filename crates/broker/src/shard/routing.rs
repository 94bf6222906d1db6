//! The state of a broker's copy of the routing table, and the waits for it.

use super::Shard;
use courant_engine::{Refusal, SessionId};
use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::watch::Sender;
use tokio::time::{Instant, timeout};

/// The longest wait for a current copy, and for the report of a change.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// How a broker finds the shards of a message for an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    Table,
    /// A node runs a release that has no routing table.
    Listeners,
}

/// The version that a copy has, and the end of its lease.
type CopyState = (Option<u64>, Instant);

/// The part of a shard that belongs to the routing table.
#[derive(Default)]
pub(crate) struct Routing {
    /// The end of the copy's lease. There is no method while shards send their first reports.
    pub(crate) lease: Sender<Option<(Instant, Option<Method>)>>,
    /// Counts the requests for a report.
    pub(crate) requested: Sender<u64>,
    /// The last of these requests that has been completed.
    pub(crate) reported: Sender<u64>,
    /// Whether some copies may lack a change that this one has.
    pub(crate) is_unconfirmed: AtomicBool,
    /// The number of unused exchanges that this shard is deleting.
    pub(crate) deletions: Sender<usize>,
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

impl Shard {
    pub(crate) fn has_other_shards(&self) -> bool {
        self.partition.get().is_some_and(|it| !it.is_home() || it.count() > 1)
    }

    /// Returns `None` while the copy of the routing table may be outdated.
    pub(crate) fn routing_method(&self) -> Option<Method> {
        self.routing.lease.borrow().filter(|it| it.0 > Instant::now())?.1
    }

    /// Waits until [`Self::routing_method`] has a result.
    pub(crate) async fn await_routing(&self) -> Result<(), Refusal> {
        let (mut lease, deadline) = (self.routing.lease.subscribe(), Instant::now() + WAIT_MAX);
        while self.has_other_shards() && self.routing_method().is_none() {
            let changed = tokio::time::timeout_at(deadline, lease.changed());
            _ = changed.await.map_err(|_| Refusal::NoLeader)?;
        }
        Ok(())
    }

    /// Waits until every copy of the routing table has this shard's exchanges and bindings.
    pub(crate) async fn report_routes(&self) -> Result<(), Refusal> {
        let is_shard = self.partition.get().is_some_and(|it| !it.is_home());
        if !is_shard || self.lock().is_resuming {
            return Ok(());
        }
        self.routing.requested.send_modify(|count| *count += 1);
        let (wanted, mut done) =
            (*self.routing.requested.borrow(), self.routing.reported.subscribe());
        let reported = timeout(WAIT_MAX, done.wait_for(|it| *it >= wanted));
        reported.await.map(drop).map_err(|_| Refusal::NoLeader)
    }

    /// Waits until it is known whether the cluster has a routing table, and starts one if it can.
    pub(crate) async fn start_routing_table(&self) -> Result<(), Refusal> {
        if self.lock().engine.routes_by_listeners() { self.report_routes().await } else { Ok(()) }
    }
}
