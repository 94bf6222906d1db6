//! A cluster under load, with a network and disks that can fail.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use courant_faultfs::{Keep, Mount};

use super::load::Load;
use super::names;
use super::network::{FIRST_PORT, Network};
use crate::broker::site::{ADMIN, Addresses, all_on, user};
use crate::cluster::shards::REPLICAS;
use crate::cluster::shards::is_balanced;
use crate::cluster::{Node, WITHIN};
use crate::random::Random;

const DISK_BYTES: u64 = 1 << 30;
/// Small segments make compaction and snapshots frequent.
const SEGMENT_BYTES: u64 = 1 << 20;
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// What is needed to build a testbed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup<'a> {
    pub(super) size: usize,
    pub(super) shards: u16,
    /// In seconds.
    pub(super) election_timeout: u32,
    pub(super) subnet: u8,
    pub(super) seed: u64,
    /// The value of `COURANT_CLUSTER_BUG`.
    pub(super) bug: Option<&'a str>,
}

/// The fields are dropped in this order, so the nodes are gone before their disks are unmounted.
#[derive(Debug)]
pub(super) struct Testbed {
    pub(super) load: Load,
    pub(super) nodes: Vec<Node>,
    pub(super) disks: Vec<Mount>,
    pub(super) network: Network,
    pub(super) random: Random,
    /// The times from killing the leader to the next confirm.
    pub(super) failovers: Vec<Duration>,
    /// The longest pause in confirms of each rolling restart.
    pub(super) pauses: Vec<Duration>,
    directory: PathBuf,
    journal: File,
    started: Instant,
}

impl Testbed {
    /// Forms the cluster and starts the load.
    pub(super) fn start(setup: Setup<'_>, directory: &Path) -> Result<Self> {
        let network = Network::new(setup.subnet, setup.size)?;
        let (mut disks, mut nodes) = (Vec::new(), Vec::new());
        for index in 0..setup.size {
            let home = directory.join(format!("node-{index}"));
            let mut node = Node::new(&home, network.address(index).into(), FIRST_PORT)?;
            node.wrapper = network.wrapper(index);
            node.configuration = user(ADMIN, &all_on("'#'"));
            node.user = Some(ADMIN.to_owned());
            node.name_of = names::name_of;
            // A busy machine can need longer than the default to commit a worker's last ack.
            node.set("COURANT_DRAIN", "15s");
            node.set("COURANT_CLUSTER_ELECTION_TIMEOUT", &format!("{}s", setup.election_timeout));
            // The witnesses in `breaks.rs` answer no pings.
            node.set("COURANT_NATIVE_PING_INTERVAL", "1h");
            node.set("COURANT_STORAGE_SEGMENT_BYTES", &SEGMENT_BYTES);
            if setup.shards > 1 {
                node.set_shards(setup.shards);
            }
            if let Some(bug) = setup.bug {
                node.set_testing("COURANT_CLUSTER_BUG", bug)?;
            }
            disks.push(Mount::new(&node.data, Some(DISK_BYTES))?);
            nodes.push(node);
        }
        let peers: Vec<_> = nodes.iter().map(|node| node.cluster_address).collect();
        for node in &mut nodes {
            node.peers.clone_from(&peers);
        }
        let mut bed = Self {
            load: Load::new(nodes.iter().map(|node| node.addresses).collect(), setup.shards),
            nodes,
            disks,
            network,
            random: Random::new(setup.seed),
            failovers: Vec::new(),
            pauses: Vec::new(),
            directory: directory.to_owned(),
            journal: File::create(directory.join("journal"))?,
            started: Instant::now(),
        };
        bed.repair()?;
        bed.wait_balanced()?;
        bed.load.declare()?;
        bed.started = Instant::now();
        bed.load.start(setup.seed);
        bed.wait_confirms(20)?;
        Ok(bed)
    }

    /// Writes a line to the journal and to the log of every node.
    pub(super) fn note(&mut self, text: &str) {
        let line = format!("{:.3} {text}", self.started.elapsed().as_secs_f64());
        let _ = writeln!(self.journal, "{line}");
        for node in &self.nodes {
            node.note(&line);
        }
    }

    /// Returns all nodes except these, in random order.
    pub(super) fn others(&mut self, these: &[usize]) -> Vec<usize> {
        let mut others: Vec<_> = (0..self.nodes.len()).filter(|it| !these.contains(it)).collect();
        self.random.shuffle(&mut others);
        others
    }

    /// Returns the number of nodes that can fail without any shard losing its majority.
    pub(super) fn minority(&self) -> usize {
        let replicas = if self.is_sharded() { REPLICAS } else { self.nodes.len() };
        (replicas - 1) / 2
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.load.layout().shards > 1
    }

    /// Lets the load run for a random time in this range.
    pub(super) fn hold(&mut self, least_ms: u64, most_ms: u64) {
        std::thread::sleep(Duration::from_millis(self.random.between(least_ms, most_ms)));
    }

    pub(super) fn kill(&mut self, nodes: &[usize]) -> Result<()> {
        self.ensure_no_exit()?;
        self.note(&format!("kill {nodes:?}"));
        for node in nodes {
            self.nodes[*node].kill();
        }
        Ok(())
    }

    /// Kills nodes, and drops some or all of their unsynced writes.
    pub(super) fn cut_power(&mut self, nodes: &[usize]) -> Result<()> {
        self.kill(nodes)?;
        for node in nodes {
            let keep = if self.random.one_in(2) { Keep::Nothing } else { Keep::Some };
            let forgotten = self.disks[*node].cut(keep, 512, &mut |end| self.random.below(end))?;
            self.note(&format!("power cut on {node}: {forgotten:?}"));
        }
        Ok(())
    }

    /// Heals the network, and starts or resumes every node. It does not wait for them.
    pub(super) fn repair(&mut self) -> Result<()> {
        self.note("repair");
        self.network.heal()?;
        self.load.use_all();
        self.ensure_no_exit()?;
        for node in &mut self.nodes {
            if !node.is_alive() {
                node.spawn()?;
            } else if !node.is_running() {
                node.resume()?;
            }
        }
        Ok(())
    }

    /// Waits for a condition. It fails at once if a node exits by itself.
    pub(super) fn wait<T>(
        &mut self,
        what: &str,
        probe: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<T> {
        self.wait_within(WITHIN, what, probe)
    }

    fn wait_within<T>(
        &mut self,
        limit: Duration,
        what: &str,
        mut probe: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<T> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if let Some(found) = probe(self) {
                return Ok(found);
            }
            self.ensure_no_exit()?;
            std::thread::sleep(POLL_PAUSE);
        }
        let status =
            |node: &Node| node.status().map_or_else(|it| it.to_string(), |it| it.to_string());
        let statuses: Vec<_> = self.nodes.iter().map(status).collect();
        bail!("not within {limit:?}: {what}\n{}", statuses.join("\n"))
    }

    /// Waits until one of these nodes leads, and returns it.
    pub(super) fn wait_leader(&mut self, nodes: &[usize]) -> Result<usize> {
        self.wait("there is a leader", |bed| {
            nodes.iter().copied().find(|node| bed.nodes[*node].is_leader())
        })
    }

    /// Waits until all nodes are voters that have caught up, and returns the leader.
    pub(super) fn wait_healthy(&mut self) -> Result<usize> {
        let leader = self.wait("the cluster is healthy", |bed| {
            bed.nodes.iter().all(Node::is_ready).then_some(())?;
            let leader = bed.nodes.iter().position(Node::is_leader)?;
            (bed.nodes[leader].status().ok()?["state"] == "healthy").then_some(leader)
        })?;
        self.note(&format!("healthy, and {leader} leads"));
        Ok(leader)
    }

    /// Waits until the cluster is healthy, and no replica or leader remains to be moved.
    pub(super) fn wait_balanced(&mut self) -> Result<()> {
        self.wait_healthy()?;
        // The cluster pauses its balancing for 30 seconds after a fault has spoiled a transfer.
        self.wait_within(2 * WITHIN, "the shards are balanced", |bed| {
            bed.nodes.iter().all(|it| it.status().is_ok_and(|it| is_balanced(&it))).then_some(())
        })
    }

    /// Waits until `count` new operations are confirmed. Returns the time until every shard had
    /// taken part in one.
    pub(super) fn wait_confirms(&mut self, count: usize) -> Result<Duration> {
        let since = Instant::now();
        Ok(self.wait("publishing resumes", |bed| bed.load.resumed(since, count))? - since)
    }

    pub(super) fn addresses(&self) -> Vec<Addresses> {
        self.nodes.iter().map(|node| node.addresses).collect()
    }

    /// Copies the disks, which exist only in memory, for a post-mortem.
    pub(super) fn keep_disks(&mut self) {
        for (index, (node, disk)) in self.nodes.iter_mut().zip(&self.disks).enumerate() {
            node.kill();
            let _ = disk.copy_to(&self.directory.join(format!("node-{index}/copy")));
        }
    }

    fn ensure_no_exit(&mut self) -> Result<()> {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if let Some(status) = node.exit_status() {
                bail!("node {index} exited by itself with {status}\n{}", node.log_tail());
            }
        }
        Ok(())
    }
}
