//! Leadership terms. A broker lives for exactly one.
//!
//! 1. Commit a blank entry, so that all entries of earlier terms have been applied.
//! 2. Promote the replica, start its broker, and pass that to the listeners.
//! 3. Serve until the majority is lost, or until another node should take over.
//! 4. Close the broker, and reopen the replica as a follower.

use super::core::{Core, Member};
use super::{members, watch};
use crate::bugs::{Bug, Gap};
use crate::error::ClusterError;
use crate::raft::Raft;
use crate::raft::types::{LEASE, LeaderId, Payload};
use crate::sync::{blocking, lock};
use bytes::Bytes;
use courant::cluster::{Frontend, Proposer};
use courant::{Broker, OpenError};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::ProgressResponder;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause before another attempt to start a term.
const RETRY: Duration = Duration::from_millis(10);
/// The interval between checks whether another node would be a better leader.
const CHECK: Duration = Duration::from_secs(1);
/// The proposed bytes after which the free disk space is checked.
const DISK_CHECK_BYTES: usize = 256 << 10;

/// Runs the node's terms until it stops.
pub(super) async fn run(core: Arc<Core>, frontend: Arc<dyn Frontend>) -> Result<(), ClusterError> {
    let (mut leading, mut stopping) = (core.leading.subscribe(), core.stopping.subscribe());
    loop {
        tokio::select! {
            () = async { drop(leading.wait_for(Option::is_some).await) } => {}
            () = async { drop(stopping.wait_for(|it| *it).await) } => {}
        }
        let id = *core.leading.borrow();
        if let Some((id, member)) = id.zip(core.member()) {
            Term::new(&core, member, id).run(member, &*frontend).await?;
        }
        if *core.stopping.borrow() {
            return Ok(());
        }
        sleep(RETRY).await;
    }
}

/// One leadership term.
struct Term {
    core: Arc<Core>,
    raft: Raft,
    id: LeaderId,
    /// Whether a proposal has failed.
    is_deposed: AtomicBool,
    unchecked_bytes: AtomicUsize,
    gap: Mutex<Gap>,
}

impl Term {
    fn new(core: &Arc<Core>, member: &Member, id: LeaderId) -> Arc<Self> {
        let (is_deposed, unchecked_bytes, gap) = Default::default();
        let (core, raft) = (Arc::clone(core), member.raft.clone());
        Arc::new(Self { core, raft, id, is_deposed, unchecked_bytes, gap })
    }

    async fn run(
        self: Arc<Self>,
        member: &Member,
        frontend: &dyn Frontend,
    ) -> Result<(), ClusterError> {
        let core = &self.core;
        core.successor.send_replace(None);
        let is_unfit = core.corruption().is_some() || *core.stopping.borrow();
        if is_unfit && let Some(successor) = self.best_successor(member).await {
            self.transfer(successor).await;
            return Ok(());
        }
        if members::is_forming(core, member)
            || member.machine.handle().is_none()
            || *core.stopping.borrow()
        {
            sleep(5 * RETRY).await;
            return Ok(());
        }
        let _term = core.term.lock().await;
        let barrier =
            async { self.raft.write_blank().await.ok().map(|done| done.log_id.leader_id) };
        if self.while_leading(barrier).await.flatten() != Some(self.id) {
            return Ok(());
        }
        if let Some(broker) = Arc::clone(&self).start_broker(member).await? {
            frontend.start(broker.clone()).await;
            core.serving.send_replace(true);
            tracing::info!(term = self.id.term, "this node is the leader and accepts clients");
            let successor = self.serve(member, &broker).await;
            core.serving.send_replace(false);
            frontend.stop();
            self.end(&broker, successor).await?;
        }
        if *core.stopping.borrow() {
            return Ok(());
        }
        let machine = Arc::clone(&member.machine);
        blocking(move || machine.reopen()).await
    }

    /// Returns `None` if the term ends before the broker has started.
    async fn start_broker(
        self: Arc<Self>,
        member: &Member,
    ) -> Result<Option<Broker>, ClusterError> {
        let (machine, clock) = (Arc::clone(&member.machine), Arc::clone(&self.core.clock));
        let started = blocking(move || {
            let was_clean = machine.position().is_clean;
            let promotion = machine.with_replica(|replica| replica.promote(self, clock, was_clean));
            promotion.flatten().map(courant::cluster::Promotion::start).transpose()
        });
        match started.await {
            Err(OpenError::Begin) => Ok(None),
            started => Ok(started?),
        }
    }

    /// Waits for the end of the term. Returns the node that should take over, if there is one.
    async fn serve(&self, member: &Member, broker: &Broker) -> Option<u64> {
        let core = &self.core;
        let (mut stopping, mut requested) = (core.stopping.subscribe(), core.successor.subscribe());
        let better = async {
            loop {
                sleep(CHECK).await;
                let is_low = core.health.is_disk_low.load(Ordering::Relaxed)
                    && !core.health.is_majority_low.load(Ordering::Relaxed);
                let is_corrupt = core.corruption().is_some();
                if (is_low || is_corrupt)
                    && let Some(successor) = self.best_successor(member).await
                    && (is_corrupt
                        || core.peers.member(successor).is_some_and(|it| !it.is_disk_low))
                {
                    return successor;
                }
            }
        };
        let end = async {
            tokio::select! {
                () = broker.failed() => None,
                successor = better => Some(successor),
                successor = async { *requested.wait_for(Option::is_some).await.ok()? } => successor,
                () = async { drop(stopping.wait_for(|it| *it).await) } => {
                    self.best_successor(member).await
                }
            }
        };
        self.while_leading(end).await.flatten()
    }

    /// Closes the broker, cleanly if the node still leads, and transfers the leadership.
    async fn end(&self, broker: &Broker, successor: Option<u64>) -> Result<(), ClusterError> {
        let is_leading = *self.core.leading.borrow() == Some(self.id);
        if broker.is_poisoned() || !is_leading {
            let is_internal = broker.is_poisoned() && !self.is_deposed.load(Ordering::Relaxed);
            let _ = broker.close().await;
            tracing::warn!("this node is no longer the leader, so its clients were disconnected");
            let cause = "the broker stopped after an internal error. See the log, and restart it";
            return if is_internal { Err(ClusterError::failed(cause)) } else { Ok(()) };
        }
        if broker.hand_over().await {
            self.commit(Bytes::new()).await;
        }
        if let Some(successor) = successor {
            self.transfer(successor).await;
        }
        Ok(())
    }

    /// Returns the healthy voter that has applied the most entries.
    async fn best_successor(&self, member: &Member) -> Option<u64> {
        watch::greet_members(&self.core, member).await;
        members::best_successor(&self.core, member, member.id)
    }

    /// Lets another voter take over, and waits until it has.
    async fn transfer(&self, successor: u64) {
        tracing::info!(to = self.core.address_of(successor), "transferring the leadership");
        let (mut leader, own) = (self.core.leader.subscribe(), self.id.node_id);
        if self.raft.trigger().transfer_leader(successor).await.is_ok() {
            let _ = timeout(LEASE, leader.wait_for(|it| it.is_some_and(|id| id != own))).await;
        }
    }

    /// Runs `work` until it is done or the term has ended.
    async fn while_leading<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut leading = self.core.leading.subscribe();
        tokio::select! {
            biased;
            () = async { drop(leading.wait_for(|id| *id != Some(self.id)).await) } => None,
            result = work => Some(result),
        }
    }

    /// Returns true once an entry has been committed and applied.
    async fn commit(&self, entry: Bytes) -> bool {
        let write = async {
            loop {
                let (responder, done) = ProgressResponder::complete_only();
                let write = self.raft.write(Payload(entry.clone())).with_leader(self.id);
                let is_sent = write.responder(responder).await.is_ok();
                if !is_sent || Bug::EarlyConfirm.is_on() {
                    return is_sent;
                }
                match done.await {
                    // Raft has not appended the entry, so another attempt cannot duplicate it.
                    Ok(Err(ClientWriteError::ForwardToLeader(it)))
                        if it.reason == ForwardReason::LeaseExpired =>
                    {
                        sleep(RETRY).await;
                    }
                    done => return matches!(done, Ok(Ok(_))),
                }
            }
        };
        self.while_leading(write).await == Some(true)
    }
}

impl Proposer for Term {
    fn propose(&self, mut entry: Bytes) -> bool {
        if Bug::Gap.is_on() {
            let Some(other) = lock(&self.gap).filter(&entry) else { return true };
            entry = other.into();
        }
        if self.unchecked_bytes.fetch_add(entry.len(), Ordering::Relaxed) >= DISK_CHECK_BYTES
            && let Some(member) = self.core.member()
        {
            self.unchecked_bytes.store(0, Ordering::Relaxed);
            self.core.check_disk(&member.log);
        }
        let is_committed = self.core.runtimes.clients.block_on(self.commit(entry));
        self.is_deposed.fetch_or(!is_committed, Ordering::Relaxed);
        is_committed
    }
}
