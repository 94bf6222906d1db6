//! Clusters with several shards: which shard owns a name, and which nodes have a shard.

use std::path::PathBuf;

use serde_json::Value;

use super::capacity::Permit;
use super::{Cluster, Node, WITHIN, poll};
use crate::broker::site::{ADMIN, all_on, user};

/// The default namespace.
const NAMESPACE: &str = "/";
/// The number of replicas of each shard other than shard 0, which every node stores.
pub const REPLICAS: usize = 3;

/// Returns the shard, out of `count`, that owns an ordinary name.
///
/// This is a second implementation of the broker's function, so tests fail if that one changes. It
/// does not know the names that always belong to shard 0.
pub fn shard_of(namespace: &str, name: &str, count: u16) -> u16 {
    let scramble = |mut value: u64| {
        for (shift, factor) in [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb), (31, 1)] {
            value = (value ^ (value >> shift)).wrapping_mul(factor);
        }
        value
    };
    let prefix = name.bytes().take_while(|byte| *byte != b'/').take(128);
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in namespace.bytes().chain([0]).chain(prefix) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    (0..count).max_by_key(|shard| scramble(hash ^ scramble(u64::from(*shard) + 1))).unwrap_or(0)
}

/// Returns the first of `stem-0`, `stem-1` and so on that `shard` owns in the default namespace.
pub fn name_on(stem: &str, shard: u16, count: u16) -> String {
    let mut names = (0..10_000).map(|number| format!("{stem}-{number}"));
    let name = names.find(|name| shard_of(NAMESPACE, name, count) == shard);
    name.expect("the shard exists, and the stem has no slash")
}

/// The nodes that have one shard, as one node reports them. Nodes are named by cluster address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The leader, if there is a working one.
    pub leader: Option<String>,
    /// The voters, sorted.
    pub voters: Vec<String>,
    /// The replicas that are still copying the data, sorted.
    pub learners: Vec<String>,
}

/// Returns the placement of each shard in a status. A cluster with one shard may list none.
pub fn placements(status: &Value) -> Vec<Placement> {
    let placement = |shard: &Value| {
        let with_roles = |roles: &[&str]| {
            let replicas = list(&shard["replicas"]).iter();
            let matching = replicas.filter(|it| roles.iter().any(|role| it["role"] == *role));
            let mut addresses: Vec<_> = matching.filter_map(|it| text(&it["address"])).collect();
            addresses.sort();
            addresses
        };
        Placement {
            leader: text(&shard["leader"]),
            voters: with_roles(&["leader", "follower"]),
            learners: with_roles(&["joining"]),
        }
    };
    list(&status["shards"]).iter().map(placement).collect()
}

/// Returns true if a status is healthy, and no replica or leader remains to be moved.
pub fn is_balanced(status: &Value) -> bool {
    status["state"] == "healthy" && status["placement"]["balanced"].as_bool().unwrap_or(true)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

impl Node {
    /// Sets the number of shards for the following starts.
    pub fn set_shards(&mut self, count: u16) {
        self.set("COURANT_CLUSTER_SHARDS", &count);
    }

    /// Returns the number of shards that [`Node::set_shards`] has set, or 1.
    pub fn shards(&self) -> u16 {
        let set = self.environment.iter().find(|(name, _)| name == "COURANT_CLUSTER_SHARDS");
        set.and_then(|(_, count)| count.parse().ok()).unwrap_or(1)
    }

    /// Returns the directory of a shard, which exists only if the node has a replica.
    pub fn shard_directory(&self, shard: u16) -> PathBuf {
        if shard == 0 { self.data.clone() } else { self.data.join(format!("shards/{shard}")) }
    }

    /// Returns the index of the last Raft entry of a shard that this node has applied.
    pub fn applied_index(&self, shard: u16) -> Option<u64> {
        let status = self.status().ok()?;
        let replicas = match self.shards() {
            1 => &status["nodes"],
            _ => &status["shards"][usize::from(shard)]["replicas"],
        };
        list(replicas).iter().find(|it| it["address"] == status["node"])?["applied_index"].as_u64()
    }

    /// Returns true if the node reports itself as the leader of a shard.
    pub fn leads(&self, shard: u16) -> bool {
        let Ok(status) = self.status() else { return false };
        let of_shard = if shard == 0 { &status } else { &status["shards"][usize::from(shard)] };
        of_shard["leader"] == self.name().as_str()
    }
}

impl Cluster {
    /// Starts a cluster without users, and waits until its shards are balanced.
    ///
    /// It may first wait for other sharded clusters to end, so a test must have only one at a time.
    pub fn sharded(size: usize, shards: u16) -> Self {
        Self::sharded_with(size, shards, |_| {})
    }

    /// Like [`Cluster::sharded`], with this configuration and the user [`ADMIN`].
    pub fn sharded_with_users(size: usize, shards: u16, configuration: &str) -> Self {
        Self::sharded_with(size, shards, |node| {
            node.configuration = format!("{configuration}\n{}", user(ADMIN, &all_on("'#'")));
            node.user = Some(ADMIN.to_owned());
        })
    }

    /// Like [`Cluster::sharded`], after `change` has adjusted each node.
    pub fn sharded_with(size: usize, shards: u16, mut change: impl FnMut(&mut Node)) -> Self {
        let permit = Permit::acquire(size + size.min(REPLICAS) * usize::from(shards - 1));
        let mut cluster = Self::launched(size, |node| {
            node.set_shards(shards);
            change(node);
        });
        cluster.permit = Some(permit);
        cluster.wait_balanced();
        cluster
    }

    /// Returns the number of shards.
    pub fn shards(&self) -> u16 {
        self[0].shards()
    }

    /// Returns a name such as `stem-3` that a shard owns in the default namespace.
    pub fn name_on(&self, stem: &str, shard: u16) -> String {
        name_on(stem, shard, self.shards())
    }

    /// Returns the shard that owns an ordinary name in the default namespace.
    pub fn shard_of(&self, name: &str) -> u16 {
        shard_of(NAMESPACE, name, self.shards())
    }

    /// Waits until a running node leads a shard, and returns its index.
    pub fn leader_of(&mut self, shard: u16) -> usize {
        let leader = poll(WITHIN, || self.running().into_iter().find(|it| self[*it].leads(shard)));
        leader.unwrap_or_else(|| panic!("shard {shard} has no leader"))
    }

    /// Returns the shards that a node leads at the moment.
    pub fn led_by(&self, index: usize) -> Vec<u16> {
        (0..self.shards()).filter(|shard| self[index].leads(*shard)).collect()
    }

    /// Waits until the cluster is healthy and nothing remains to be moved. A leader that moves
    /// interrupts requests, so call this after starting a node and before connecting.
    pub fn wait_balanced(&mut self) {
        let leader = self.leader();
        self.wait_status(leader, "balanced shards", is_balanced);
        for index in self.running() {
            self.wait_status(index, "balanced shards", is_balanced);
        }
        self.wait_ready();
    }
}
