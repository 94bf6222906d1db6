//! The latest `Hello` from each of the other nodes.

use crate::clock::{self, Instant};
use crate::files::identity::show;
use crate::net::channel::{Channels, Client, REFUSED};
use crate::net::messages::{Hello, Method, Report};
use crate::net::wire::{Lane, Target};
use crate::options::{ClusterOptions, Difference};
use courant::cluster::Timers;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// The slowest response whose clock readings are used.
const ACCURATE_WITHIN: Duration = Duration::from_millis(250);

/// The storage format of release 0.4.0. Earlier releases do not report their own version numbers.
const PEER_FORMAT_MIN: u32 = 13;
/// How long a starting node waits to learn the releases of its peers.
const RELEASE_WAIT: Duration = Duration::from_millis(500);

/// What is known about the node at one address.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    pub(super) hello: Option<Arc<Hello>>,
    /// When the node last responded.
    pub(super) heard: Option<Instant>,
    /// Set if its machine has refused the last connection.
    pub(super) refused: Option<Instant>,
    /// Since when only other nodes have reached it.
    missed_since: Option<Instant>,
    timers: Timers,
    /// The node's wall clock at an instant.
    wall: Option<(u64, Instant)>,
    /// Why the last attempt failed.
    pub(super) error: Option<String>,
    /// Whether that error comes from the configuration, so that waiting does not help.
    pub(super) is_misconfigured: bool,
    asked: Option<Instant>,
    is_pending: bool,
}

impl Peer {
    /// Returns the last `Hello` if the node is online.
    pub(super) fn online(&self) -> Option<&Arc<Hello>> {
        let is_online = self.error.is_none() && clock::is_within(self.heard, self.timers.offline());
        self.hello.as_ref().filter(|_| is_online)
    }

    /// Estimates the node's wall clock now.
    pub(super) fn wall_ms(&self) -> Option<u64> {
        self.wall.map(|(then_ms, then)| then_ms.saturating_add(clock::ms(then.elapsed())))
    }
}

/// The report of a member on a node that is online.
pub(super) struct Online {
    pub(super) host: Arc<Hello>,
    index: usize,
}

impl std::ops::Deref for Online {
    type Target = Report;

    fn deref(&self) -> &Report {
        &self.host.reports[self.index]
    }
}

/// The other nodes, by address.
#[derive(Debug)]
pub(super) struct Peers {
    by_address: Mutex<BTreeMap<String, Peer>>,
    timers: Timers,
}

impl Peers {
    pub(super) fn new(timers: Timers) -> Self {
        Self { by_address: Mutex::default(), timers }
    }

    fn unknown(&self) -> Peer {
        Peer { timers: self.timers, ..Peer::default() }
    }

    /// Notes which offline nodes the others reach. Returns true if there are any.
    pub(super) fn note_missed(&self) -> bool {
        let online = self.online();
        let mut peers = self.by_address.lock();
        for (address, peer) in &mut *peers {
            let is_missed = peer.online().is_none()
                && !peer.is_misconfigured
                && online.iter().any(|it| it.reached.contains(address));
            peer.missed_since = is_missed.then(|| peer.missed_since.unwrap_or_else(clock::now));
        }
        peers.values().any(|it| it.missed_since.is_some())
    }

    /// Returns the nodes that only others have reached for longer than a new connection can take.
    pub(super) fn cut_off(&self) -> Vec<String> {
        let limit = self.timers.response() + self.timers.ping_interval() / 2;
        let peers = self.by_address.lock();
        let cut =
            peers.iter().filter(|it| it.1.missed_since.is_some_and(|it| it.elapsed() > limit));
        cut.map(|(address, _)| address.clone()).collect()
    }

    pub(super) fn all(&self) -> BTreeMap<String, Peer> {
        self.by_address.lock().clone()
    }

    /// Returns the `Hello` of every node that is online.
    pub(super) fn online(&self) -> Vec<Arc<Hello>> {
        self.by_address.lock().values().filter_map(Peer::online).cloned().collect()
    }

    /// Returns the report of a member of any shard if it is online.
    pub(super) fn member(&self, id: u64) -> Option<Online> {
        self.latest(|report| report.node == id)
    }

    /// Returns the report of the member that claims to lead a shard in the latest term.
    pub(super) fn leader(&self, shard: u16) -> Option<Online> {
        self.latest(|report| report.shard == u32::from(shard) && report.leading.is_some())
    }

    fn latest(&self, is_wanted: impl Fn(&Report) -> bool) -> Option<Online> {
        let peers = self.by_address.lock();
        let found = peers.values().filter_map(Peer::online).filter_map(|hello| {
            let index = hello.reports.iter().position(&is_wanted)?;
            Some(Online { host: Arc::clone(hello), index })
        });
        found.max_by_key(|report| report.term)
    }

    /// Estimates the wall clock of a member of shard 0, even if it is offline.
    pub(super) fn wall_ms(&self, id: u64) -> Option<u64> {
        let is_it = |peer: &&Peer| peer.hello.as_ref().is_some_and(|hello| hello.node == id);
        self.by_address.lock().values().find(is_it)?.wall_ms()
    }

    /// Forgets all other nodes, and returns those that have not been greeted within `interval`.
    pub(super) fn take_due(&self, addresses: Vec<String>, interval: Duration) -> Vec<String> {
        let mut peers = self.by_address.lock();
        peers.retain(|address, _| addresses.contains(address));
        let is_due = |address: &String| {
            let peer = peers.entry(address.clone()).or_insert_with(|| self.unknown());
            let is_due = !peer.is_pending && !clock::is_within(peer.asked, interval);
            if is_due {
                (peer.is_pending, peer.asked) = (true, Some(clock::now()));
            }
            is_due
        };
        addresses.into_iter().filter(is_due).collect()
    }

    /// Greets a node and stores the result. `cluster` is this node's cluster, or 0. Returns the
    /// response if it came fast enough for its clock readings to be accurate.
    pub(super) async fn greet(
        &self,
        client: Client,
        address: &str,
        cluster: u64,
        options: &ClusterOptions,
    ) -> Option<Arc<Hello>> {
        let start = clock::now();
        let result =
            tokio::time::timeout(self.timers.offline(), client.call(Method::Hello, ())).await;
        let result = result.unwrap_or_else(|_| Err(Status::unavailable("it does not respond")));
        let is_accurate = start.elapsed() <= ACCURATE_WITHIN;
        let mut peers = self.by_address.lock();
        let peer = peers.entry(address.to_owned()).or_insert_with(|| self.unknown());
        peer.is_pending = false;
        match result.and_then(|hello| check(hello, address, cluster, options)) {
            Ok(hello) => {
                if is_accurate || peer.wall.is_none() {
                    peer.wall = Some((hello.wall_ms, clock::now()));
                }
                (peer.error, peer.refused, peer.is_misconfigured) = (None, None, false);
                (peer.hello, peer.heard) = (Some(Arc::new(hello)), Some(clock::now()));
                peer.hello.clone().filter(|_| is_accurate)
            }
            Err(status) => {
                let error = status.message();
                let was_online = peer.heard.is_some() && peer.error.is_none();
                peer.is_misconfigured = status.code() == Code::FailedPrecondition;
                if peer.is_misconfigured {
                    client.disconnect(Lane::Control);
                }
                if peer.is_misconfigured && peer.error.as_deref() != Some(error) {
                    tracing::error!("cannot use the node at {address}: {error}");
                } else if was_online {
                    tracing::warn!(node = address, error, "a node is offline");
                }
                peer.error = Some(error.to_owned());
                peer.refused = (error == REFUSED).then(clock::now);
                None
            }
        }
    }
}

/// Rejects a node whose release is older than 0.4.0, and so has no routing table.
pub(super) fn check_release(hello: &Hello) -> Result<(), String> {
    if hello.format < PEER_FORMAT_MIN {
        return Err(format!(
            "the node at {} runs release 0.3.0 or older, which cannot share a cluster with this \
             release. Install 0.4.0 on all nodes first, or stop all nodes and upgrade them \
             together. If that node has been removed from the cluster, stop it",
            hello.address
        ));
    }
    Ok(())
}

/// Fails if one of the configured peers responds, and runs a release that is too old.
pub(super) async fn check_releases(
    channels: &Arc<Channels>,
    options: &ClusterOptions,
) -> Result<(), String> {
    let greet = async |address: &String| {
        let client = channels.to(address, Target::default());
        let hello = tokio::time::timeout(RELEASE_WAIT, client.call(Method::Hello, ())).await;
        // A later greeting must not wait for this attempt to connect.
        client.disconnect(Lane::Control);
        hello.ok()?.ok()
    };
    let others = options.peers.iter().filter(|it| **it != options.address);
    join_all(others.map(greet)).await.iter().flatten().try_for_each(check_release)
}

/// Rejects a response that comes from the wrong node.
fn check(
    hello: Hello,
    address: &str,
    cluster: u64,
    options: &ClusterOptions,
) -> Result<Hello, Status> {
    // A member can have more shards, because they can be added. The other node then adopts them.
    let ours = u32::from(options.shards);
    let has_added =
        if hello.shards > ours { hello.cluster != 0 } else { cluster != 0 && hello.shards > 0 };
    let difference =
        options.difference(if has_added { ours } else { hello.shards }, hello.replicas);
    if hello.address != address {
        Err(Status::failed_precondition(format!(
            "its cluster.address is {}. If its IP address has changed, wait for DNS. Otherwise, \
             use exactly that address in cluster.peers",
            hello.address
        )))
    } else if cluster != 0 && hello.cluster != 0 && hello.cluster != cluster {
        let leader = if hello.leader.is_empty() { "no leader" } else { "a leader" };
        Err(Status::failed_precondition(format!(
            "it belongs to another cluster ({}, which has {leader}) than this node ({}). Correct \
             cluster.peers. If one of the two is left over from an earlier cluster, move its data \
             directory aside",
            show(hello.cluster),
            show(cluster)
        )))
    } else if let Err(error) = check_release(&hello) {
        Err(Status::failed_precondition(error))
    } else if let Some(Difference { key, theirs, ours }) = difference {
        Err(Status::failed_precondition(format!(
            "its {key} is {theirs}, but this node's is {ours}. Use the same value on all nodes"
        )))
    } else {
        Ok(hello.completed())
    }
}

#[cfg(test)]
mod tests {
    use super::{Hello, check_release};

    #[test]
    fn a_node_older_than_0_4_0_is_rejected() {
        let hello = |format| Hello { address: "mq-2:7533".to_owned(), format, ..Hello::default() };
        let error = check_release(&hello(10)).unwrap_err();
        assert!(error.contains("mq-2:7533") && error.contains("Install 0.4.0"), "{error}");
        assert_eq!(check_release(&hello(13)), Ok(()));
    }
}
