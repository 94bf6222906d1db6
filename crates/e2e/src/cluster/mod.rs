//! Runs several real brokers as one cluster.
//!
//! [`Cluster`] is a test fixture on the loopback interface, so any failure in it panics. The
//! methods of a [`Node`] return errors instead.

mod capacity;
pub mod corrupt;
pub mod forwarder;
mod node;
mod ports;
pub mod shards;

use std::net::Ipv4Addr;
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::broker::Arguments;
use crate::broker::site::{ADMIN, all_on, user};
use crate::cli::{self, Ended};
use crate::client::Client;
use crate::random::soak_seed;
pub use node::{Node, SECRET, WITHIN};
use ports::Ports;

/// Calls `probe` every 20 ms until it returns a value, or until `within` has passed.
pub fn poll<T>(within: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + within;
    loop {
        let found = probe();
        if found.is_some() || Instant::now() > deadline {
            return found;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Nodes on loopback ports, each with a temporary directory. `cluster[i]` is a [`Node`].
///
/// If the test panics, the end of each log is printed and the directory is kept.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order of the peer list.
    pub nodes: Vec<Node>,
    ports: Ports,
    directory: tempfile::TempDir,
    /// Declared after the nodes, so that it is released when they have stopped.
    permit: Option<capacity::Permit>,
}

impl Cluster {
    /// Starts a cluster without users, and waits until it is ready.
    pub fn start(size: usize) -> Self {
        Self::launched(size, |_| {})
    }

    /// Starts three nodes for a test that keeps them busy. Like [`Cluster::sharded`], it may first
    /// wait for other clusters to end.
    pub fn busy(change: impl FnMut(&mut Node)) -> Self {
        let permit = capacity::Permit::acquire(capacity::REPLICAS_PER_CORE);
        let mut cluster = Self::launched(3, change);
        cluster.permit = Some(permit);
        cluster
    }

    /// Like [`Cluster::start`], with this configuration and the user [`ADMIN`].
    pub fn with_users(size: usize, configuration: &str) -> Self {
        Self::launched(size, |node| {
            node.configuration = format!("{configuration}\n{}", user(ADMIN, &all_on("'#'")));
            node.user = Some(ADMIN.to_owned());
        })
    }

    /// Like [`Cluster::start`], after `change` has adjusted each node.
    pub fn launched(size: usize, change: impl FnMut(&mut Node)) -> Self {
        let mut cluster = Self::new(size);
        cluster.nodes.iter_mut().for_each(change);
        cluster.start_all();
        cluster
    }

    /// Prepares nodes that list each other as peers, and starts none.
    pub fn new(size: usize) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ports = Ports::reserve().expect("free ports");
        let mut cluster = Self { nodes: Vec::new(), ports, directory, permit: None };
        for _ in 0..size {
            cluster.add();
        }
        cluster
    }

    /// Prepares one more node with the settings of the first, and returns its index. Every node
    /// lists it as a peer from its next start.
    pub fn add(&mut self) -> usize {
        let index = self.nodes.len();
        let directory = self.directory().join(format!("node-{index}"));
        let port = self.ports.of(index).expect("a port");
        let mut node = Node::new(&directory, Ipv4Addr::LOCALHOST.into(), port).expect("a node");
        if let Some(first) = self.nodes.first() {
            node.configuration.clone_from(&first.configuration);
            node.user.clone_from(&first.user);
            node.secret.clone_from(&first.secret);
            node.arguments.clone_from(&first.arguments);
            node.environment.clone_from(&first.environment);
            node.binary.clone_from(&first.binary);
        }
        self.nodes.push(node);
        let peers: Vec<_> = self.nodes.iter().map(|node| node.cluster_address).collect();
        for node in &mut self.nodes {
            node.peers.clone_from(&peers);
        }
        index
    }

    /// Returns a directory for the test's own files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Keeps the directory after the cluster is dropped, and returns it.
    pub fn keep(&mut self) -> &Path {
        self.directory.disable_cleanup(true);
        self.directory.path()
    }

    /// Starts every node that is down, and waits until all are ready.
    pub fn start_all(&mut self) {
        for node in &mut self.nodes {
            if !node.is_alive() {
                node.spawn().expect("the node starts");
            }
        }
        for node in &mut self.nodes {
            node.wait_ready().expect("the node becomes ready");
        }
    }

    /// Waits until every running node is ready.
    pub fn wait_ready(&mut self) {
        for index in self.running() {
            self[index].wait_ready().expect("the node becomes ready");
        }
    }

    /// Returns the indexes of the nodes that are neither down nor frozen.
    pub fn running(&mut self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].is_running()).collect()
    }

    /// Waits until a running node serves as the leader, and returns its index.
    pub fn leader(&mut self) -> usize {
        let leader = poll(WITHIN, || self.running().into_iter().find(|it| self[*it].is_leader()));
        leader.expect("a leader")
    }

    /// Waits until a running node other than the leader is ready, and returns its index.
    pub fn follower(&mut self) -> usize {
        let follower = poll(WITHIN, || {
            let leader = self.leader();
            self.running().into_iter().find(|it| *it != leader && self[*it].is_ready())
        });
        follower.expect("a follower")
    }

    /// Kills the leader and waits for another one. Returns the index of the killed node.
    pub fn kill_leader(&mut self) -> usize {
        let old = self.leader();
        self[old].kill();
        let new = self.leader();
        let address = self[new].cluster_address.to_string();
        for index in self.running() {
            self.wait_status(index, "the new leader", |it| it["leader"] == address.as_str());
        }
        self.wait_ready();
        old
    }

    /// Transfers leadership to a node, and waits until every running node is ready.
    pub fn lead(&mut self, index: usize) {
        let request = format!(r#"{{"node":"{}"}}"#, self[index].cluster_address);
        // On a busy machine, an election or the balancer can replace the new leader at once.
        let leads = (0..3).any(|_| {
            self[index].call("POST /v1/cluster/lead", &request).expect("a response").is(200);
            self.leader() == index
        });
        assert!(leads, "node {index} did not stay the leader");
        self.wait_ready();
    }

    /// Changes the leaders of three nodes while node 0 keeps running. A round has two transfers and
    /// one kill, and only the soak runs more than one. After each change, `observe` gets its type.
    pub fn change_leaders(&mut self, soak_rounds: usize, mut observe: impl FnMut(&str)) {
        for round in 0..if soak_seed().is_some() { soak_rounds } else { 1 } {
            let other = 1 + round % 2;
            // Node 0 also takes turns as the leader.
            for next in [0, other] {
                observe("start");
                if self.leader() != next {
                    self.lead(next);
                }
                observe("transfer");
            }
            self[other].kill();
            observe("kill");
            self.restart(other);
            if self.shards() > 1 {
                self.wait_balanced();
                observe("rebalancing");
            }
        }
    }

    /// Kills a node if it is running, starts it again, and waits until it is ready.
    pub fn restart(&mut self, index: usize) {
        self[index].kill();
        self[index].spawn().expect("the node starts");
        self[index].wait_ready().expect("the node becomes ready");
    }

    /// Returns the JSON of `GET /v1/cluster` on a node.
    pub fn status(&self, index: usize) -> Value {
        self[index].status().expect("the status")
    }

    /// Waits until the status on a node satisfies a condition, and returns that status.
    pub fn wait_status(&self, index: usize, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let status = poll(WITHIN, || self[index].status().ok().filter(&is_so));
        status
            .unwrap_or_else(|| panic!("node {index} never had {what}: {:?}", self[index].status()))
    }

    /// Connects to a node over the text protocol, as [`Node::user`] if there is one.
    pub fn client(&self, index: usize) -> Client {
        let node = &self[index];
        match &node.user {
            Some(user) => node.addresses.text(user).expect("a login"),
            None => Client::connect(node.addresses.native).expect("a connection"),
        }
    }

    /// Runs `courant` with `COURANT_ADDR` set to a node's native address.
    pub fn run(&self, index: usize, arguments: &(impl Arguments + ?Sized)) -> Ended {
        cli::run(self[index].addresses.native, &arguments.words()).expect("the command ends")
    }

    /// Like [`Cluster::run`], for a command that must succeed. Returns its stdout.
    pub fn done(&self, index: usize, arguments: &(impl Arguments + ?Sized)) -> String {
        let ended = self.run(index, arguments).success();
        ended.unwrap_or_else(|error| panic!("{:?}: {error:#}", arguments.words()))
    }
}

impl Index<usize> for Cluster {
    type Output = Node;

    fn index(&self, index: usize) -> &Node {
        &self.nodes[index]
    }
}

impl IndexMut<usize> for Cluster {
    fn index_mut(&mut self, index: usize) -> &mut Node {
        &mut self.nodes[index]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            for node in &self.nodes {
                eprintln!("{}", node.log_tail());
            }
        }
    }
}
