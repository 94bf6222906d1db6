//! The state that the tasks of a node share.

use super::peers::Peers;
use crate::clock::{self, Instant};
use crate::error::ClusterError;
use crate::files::Paths;
use crate::files::identity::Identity;
use crate::net::channel::{Channels, Client, Runtimes};
use crate::net::wire::Target;
use crate::options::ClusterOptions;
use crate::raft::Raft;
use crate::raft::log::RaftLog;
use crate::raft::machine::Machine;
use crate::raft::types::{LeaderId, Metrics, StoredMembership};
use crate::sync::lock;
use courant::cluster::{ClusterClock, Frontend};
use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The most free space that a node keeps for acks, compaction and the entries in flight.
const DISK_MARGIN_MAX: u64 = 256 << 20;

pub(super) struct Core {
    pub(super) options: ClusterOptions,
    pub(super) paths: Paths,
    pub(super) broker: courant::Options,
    pub(super) runtimes: Runtimes,
    pub(super) channels: Arc<Channels>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) peers: Peers,
    /// Whether the directory had data when the node started.
    pub(super) has_data: bool,
    pub(super) users: Mutex<Vec<u8>>,
    pub(super) frontend: OnceLock<Arc<dyn Frontend>>,
    pub(super) member: OnceLock<Member>,
    /// The ID of the leader that Raft knows.
    pub(super) leader: watch::Sender<Option<u64>>,
    /// Set while this node is the leader and reaches a majority.
    pub(super) leading: watch::Sender<Option<LeaderId>>,
    /// Whether this node's broker accepts clients.
    pub(super) serving: watch::Sender<bool>,
    /// The member that an administrator wants as the next leader.
    pub(super) successor: watch::Sender<Option<u64>>,
    pub(super) stopping: watch::Sender<bool>,
    pub(super) failure: watch::Sender<Option<String>>,
    /// Held during a leadership term, and while a repair replaces the data.
    pub(super) term: tokio::sync::Mutex<()>,
    pub(super) health: Health,
}

/// The facts that the status reports.
#[derive(Default)]
pub(super) struct Health {
    /// What the node is waiting for in order to become a member.
    pub(super) waiting: Mutex<Option<String>>,
    /// The cause of corruption, and the number of copies that had been installed by then.
    corruption: Mutex<Option<(String, u64)>>,
    /// When the node last had all entries that the leader had reported.
    pub(super) caught_up: Mutex<Option<Instant>>,
    pub(super) is_disk_low: AtomicBool,
    pub(super) is_majority_low: AtomicBool,
    pub(super) repairs: AtomicU64,
    pub(super) leader_changes: AtomicU64,
}

/// The parts that exist once the node belongs to a cluster.
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) cluster: u64,
    pub(super) identity: Mutex<Identity>,
    pub(super) raft: Raft,
    pub(super) log: RaftLog,
    pub(super) machine: Arc<Machine>,
    /// Held during a change of the membership.
    pub(super) changing: tokio::sync::Mutex<()>,
}

impl Member {
    /// Reads Raft's metrics. Raft waits meanwhile, so `read` must be quick.
    pub(super) fn metrics<T>(&self, read: impl FnOnce(&Metrics) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Returns the latest membership, which may not be committed yet.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        self.metrics(|metrics| Arc::clone(&metrics.membership_config))
    }

    pub(super) fn voters(&self) -> Vec<u64> {
        self.membership().voter_ids().collect()
    }
}

impl Core {
    pub(super) fn new(
        options: ClusterOptions,
        data: &Path,
        broker: courant::Options,
        runtimes: Runtimes,
        channels: Arc<Channels>,
    ) -> Self {
        let paths = Paths::new(data);
        Self {
            has_data: paths.has_data(),
            clock: Arc::new(ClusterClock::new(&broker)),
            options,
            paths,
            broker,
            runtimes,
            channels,
            peers: Peers::default(),
            users: Mutex::default(),
            frontend: OnceLock::new(),
            member: OnceLock::new(),
            leader: watch::Sender::default(),
            leading: watch::Sender::default(),
            serving: watch::Sender::default(),
            successor: watch::Sender::default(),
            stopping: watch::Sender::default(),
            failure: watch::Sender::default(),
            term: tokio::sync::Mutex::default(),
            health: Health::default(),
        }
    }

    pub(super) fn member(&self) -> Option<&Member> {
        self.member.get()
    }

    /// Waits until the node belongs to a cluster.
    pub(super) async fn joined(&self) -> &Member {
        loop {
            if let Some(member) = self.member() {
                return member;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Starts a task whose error or panic stops the node.
    pub(super) fn spawn(
        self: &Arc<Self>,
        runtime: &Handle,
        task: impl Future<Output = Result<(), ClusterError>> + Send + 'static,
    ) -> JoinHandle<()> {
        let core = Arc::clone(self);
        runtime.spawn(async move {
            let cause = match AssertUnwindSafe(task).catch_unwind().await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "an internal error occurred. Please report the panic as a bug".to_owned(),
            };
            if !*core.stopping.borrow() {
                core.failure.send_modify(|failure| *failure = failure.take().or(Some(cause)));
            }
        })
    }

    pub(super) fn is_serving(&self) -> bool {
        *self.serving.borrow()
    }

    /// Returns the address of a member, if it is known.
    pub(super) fn address_of(&self, id: u64) -> Option<String> {
        let membership = self.member()?.membership();
        let known = membership.membership().get_node(&id).map(|node| node.addr.clone());
        known.or_else(|| Some(self.peers.member(id)?.address.clone()))
    }

    /// Returns a client for another member.
    pub(super) fn client(&self, node: u64) -> Option<Client> {
        let target = Target { cluster: self.member()?.cluster, node };
        Some(self.channels.to(&self.address_of(node)?, target))
    }

    /// Returns the voters that are online, including this node.
    pub(super) fn online_voters(&self, member: &Member) -> Vec<u64> {
        let mut voters = member.voters();
        voters.retain(|id| *id == member.id || self.peers.member(*id).is_some());
        voters
    }

    fn installs(&self) -> u64 {
        self.member().map_or(0, |member| member.machine.installs.load(Ordering::Relaxed))
    }

    /// Returns the cause of corruption that has not been repaired yet.
    pub(super) fn corruption(&self) -> Option<String> {
        let reported = lock(&self.health.corruption).clone();
        reported.filter(|(_, installs)| *installs == self.installs()).map(|(cause, _)| cause)
    }

    pub(super) fn report_corruption(&self, cause: &str) {
        if self.corruption().is_none() {
            tracing::error!(cause, "found corrupt data; fetching a copy from another node");
            *lock(&self.health.corruption) = Some((cause.to_owned(), self.installs()));
        }
    }

    /// Checks whether this node has enough free disk space for more messages.
    pub(super) fn check_disk(&self, log: &RaftLog) {
        let was_low = self.health.is_disk_low.load(Ordering::Relaxed);
        let is_low = log.is_full()
            || log.space().is_some_and(|space| {
                let margin = DISK_MARGIN_MAX.min(space.total / 8);
                space.available < if was_low { margin + margin / 8 } else { margin }
            });
        self.health.is_disk_low.store(is_low, Ordering::Relaxed);
    }

    /// Notes what the node is waiting for, and logs each new reason.
    pub(super) fn wait_for(&self, reason: String) {
        let mut waiting = lock(&self.health.waiting);
        if waiting.as_ref() != Some(&reason) {
            tracing::info!("{reason}");
            *waiting = Some(reason);
        }
    }

    /// Returns true if the node has had all of the leader's entries in the last few seconds.
    pub(super) fn is_caught_up(&self) -> bool {
        clock::is_within(*lock(&self.health.caught_up), Duration::from_secs(3))
    }
}

/// Changes a watched value, and wakes its receivers only if it is new.
pub(super) fn update<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|old| {
        let is_new = *old != value;
        *old = value;
        is_new
    })
}
