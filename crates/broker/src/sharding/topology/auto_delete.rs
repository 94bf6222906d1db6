//! Deletes an auto-delete exchange once no shard has a binding from it.
//!
//! The shard that reports the last removal asks the owner to delete the exchange. A client that has
//! lost its connection can return before that, and declare the exchange in order to bind again.

use super::table::{POLL_TIME, alive};
use crate::delivery::partition::Partition;
use crate::platform::tasks;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::shard::Shard;
use courant_engine::bugs::Bug;
use courant_engine::{ExchangeId, ExchangePlace, Refusal, Topology};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::{Duration, Instant, sleep, timeout};

/// How long a repeated declaration entitles its exchange to [`REDECLARE_GRACE`]. This covers an
/// election on the shard that has the client's old binding.
pub(super) const REDECLARE_WINDOW: Duration = Duration::from_secs(10);
/// How long the owner then postpones the deletion, so that the client can bind.
const REDECLARE_GRACE: Duration = Duration::from_millis(400);
/// How often a request that waits for the deletion of unused exchanges looks for a stopped shard.
const DELETION_CHECK: Duration = Duration::from_secs(1);

/// How long a deletion waits for a listener whose outage this node has not noticed yet.
const LISTENER_WAIT_MAX: Duration = Duration::from_secs(4);

/// Starts to delete an auto-delete exchange if it has lost its last binding on any shard.
pub(super) fn delete_if_unused(shard: &Arc<Shard>, partition: Partition, place: ExchangePlace) {
    let Some((namespace, name)) = shard.lock().engine.routing_table().unused(place) else { return };
    let ((owner, id), deletion) = (place, (shard.routes.changes(), place));
    let (deletions, shard) = (shard.routing.deletions.clone(), Arc::downgrade(shard));
    deletions.send_if_modified(|all| all.insert(deletion));
    tasks::spawn(async move {
        let end_wait = || _ = deletions.send_if_modified(|all| all.remove(&deletion));
        while alive(&shard).is_some() {
            let request = DeleteUnused { name: name.as_str(), id }.request();
            let result = partition.call(owner, namespace.as_str(), request).await.flatten();
            match result {
                Err(Refusal::LeaderChanged) => {}
                // A request must not wait for as long as a shard is stopped.
                Err(Refusal::NoLeader) => end_wait(),
                _ => break,
            }
            sleep(POLL_TIME).await;
        }
        end_wait();
    });
}

impl ShardSession {
    /// Waits for the deletions that have begun since the routes had `version`, because a client
    /// expects an auto-delete exchange to end with its last binding. Call this after the report.
    /// It gives up early while a shard has no leader.
    pub(super) async fn await_deletions(&self, version: u64) {
        let versions = version + 1..=self.shard.routes.changes();
        let mut deletions = self.shard.routing.deletions.subscribe();
        let deadline = Instant::now() + self.shard.timers().patience();
        while Instant::now() < deadline {
            let ended = deletions.wait_for(|all| !all.iter().any(|it| versions.contains(&it.0)));
            let has_ended = timeout(DELETION_CHECK, ended).await.is_ok();
            if has_ended || self.shards().iter().any(|it| !self.has_leader(it)) {
                return;
            }
        }
    }

    /// Postpones the deletion of an auto-delete exchange that the session has just declared again.
    /// Returns false if it is too late, and the exchange is gone.
    pub(crate) async fn try_defer_deletion(&mut self, name: &str) -> Result<bool, Refusal> {
        if !self.shard.has_other_shards() {
            return Ok(true);
        }
        let _alone = self.shard.lock_listeners().await?;
        let original = self.shard.lock().engine.original(self.id, name);
        self.shard.routing.redeclared.lock().extend(original.map(|it| (it.id, Instant::now())));
        Ok(self.has_exchange(name))
    }

    /// Deletes an unused exchange with [`Bug::DeletionsAwaitStoppedShard`].
    async fn delete_without_turn(&mut self, name: &str, id: ExchangeId) -> Result<(), Refusal> {
        let shard = Arc::clone(&self.shard);
        let listeners = shard.lock().engine.recorded_listeners(self.id, name);
        if listeners.iter().any(|it| !self.has_leader(it)) {
            return Err(Refusal::NoLeader);
        }
        let alone = shard.lock_listeners().await?;
        let is_same = shard.lock().engine.original(self.id, name)?.id == id;
        let is_unused = is_same && self.remove_listeners(name, true).await?;
        let routes_version = shard.routes.changes();
        if is_unused {
            self.change_one(Topology::DeleteExchange { name, if_unused: true }).await?;
        }
        drop(alone);
        self.report_removal(routes_version).await
    }
}

/// Deletes the exchange with this name and ID, unless it has a binding by now.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteUnused<'a> {
    name: &'a str,
    id: ExchangeId,
}

impl Call for DeleteUnused<'_> {
    const NAME: &'static str = "delete_unused_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { name, id } = self;
        let shard = Arc::clone(&session.shard);
        let declared = || shard.routing.redeclared.lock().get(&id).copied();
        let seen = declared();
        if Bug::DeletionsAwaitStoppedShard.is_on() {
            return session.delete_without_turn(name, id).await;
        }
        if seen.is_some() {
            sleep(REDECLARE_GRACE).await;
        }
        let locks = (shard.routing.deletion_turn.lock().await, shard.lock_listeners().await?);
        // Without these waits, a later declaration would have created the exchange again. It
        // therefore cancels the deletion, unless it is older than `REDECLARE_WINDOW` by now.
        let is_due = declared() <= seen && shard.lock().engine.original(session.id, name)?.id == id;
        let listeners = shard.lock().engine.recorded_listeners(session.id, name);
        // Waiting for a stopped listener under the lock would block the bindings of other clients.
        // The caller retries instead.
        if is_due && listeners.iter().any(|it| !session.has_leader(it)) {
            return Err(Refusal::NoLeader);
        }
        let is_unused = is_due
            && timeout(LISTENER_WAIT_MAX, session.remove_listeners(name, true))
                .await
                .unwrap_or(Err(Refusal::NoLeader))?;
        let routes_version = shard.routes.changes();
        if is_unused {
            session.change_one(Topology::DeleteExchange { name, if_unused: true }).await?;
        }
        drop(locks);
        session.report_removal(routes_version).await
    }
}
