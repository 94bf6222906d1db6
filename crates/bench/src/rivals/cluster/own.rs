//! A cluster of Courant with the default settings.

use std::fs::File;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use courant_load::Mark;
use courant_load::answered::{self, AnsweredLoad, AnsweredRun};
use courant_load::courant::{Access, Control, Door, Place, Queue, QueueOptions};
use courant_load::socket::Socket;
use courant_load::watch::Watch;
use courant_wire::text::Login;
use serde_json::Value;

use super::nodes::{NODES, Nodes, free_addresses_for, http_get};
use super::{Cluster, Column};
use crate::rivals::amqp::RABBITMQ_QUORUM;
use crate::rivals::durable::DurablePeer;
use crate::rivals::server::binary;

/// The processes, and the addresses of each node.
#[derive(Debug)]
pub(super) struct Own {
    nodes: Nodes,
    peers: Vec<String>,
    native: Vec<SocketAddr>,
    amqp: Vec<SocketAddr>,
    http: Vec<SocketAddr>,
    /// The number of queues that were declared over the native protocol.
    queues: usize,
}

impl Own {
    /// Starts the nodes. Returns when all of them are voters and there is a leader.
    pub(super) fn start(parent: &Path) -> Result<Own> {
        Self::start_with(&binary()?, parent, NODES, 1)
    }

    /// Like [`Own::start`], for any cluster. It also waits until the shards are balanced.
    pub(super) fn start_with(
        binary: &Path,
        parent: &Path,
        size: usize,
        shards: u16,
    ) -> Result<Own> {
        let free_addresses = || free_addresses_for(size);
        let mut nodes = Nodes::new(parent)?;
        let secret = Command::new(binary).args(["cluster", "secret"]).output()?;
        let error = String::from_utf8_lossy(&secret.stderr);
        ensure!(secret.status.success(), "`courant cluster secret` failed: {}", error.trim());
        let secret_file = nodes.directory().join("secret");
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(&secret_file)?;
        file.write_all(&secret.stdout)?;
        let peers: Vec<String> = free_addresses()?.iter().map(ToString::to_string).collect();
        let (native, amqp, http) = (free_addresses()?, free_addresses()?, free_addresses()?);
        for (node, address) in peers.iter().enumerate() {
            let mut command = Command::new(binary);
            command.args(["serve", "--mqtt", "off", "--log", "error"]);
            // The audit log ignores the level, and would have a line for each queue.
            command.env("COURANT_AUDIT_FILE", nodes.directory().join(format!("audit-{node}")));
            for (flag, listeners) in [("--native", &native), ("--amqp", &amqp), ("--http", &http)] {
                command.arg(flag).arg(listeners[node].to_string());
            }
            command.arg("--cluster-address").arg(address);
            command.arg("--cluster-peers").arg(peers.join(","));
            command.arg("--cluster-secret-file").arg(&secret_file);
            if shards > 1 {
                command.env("COURANT_CLUSTER_SHARDS", shards.to_string());
            }
            nodes.spawn(command.arg("--data").arg(nodes.directory().join(node.to_string())))?;
        }
        for address in &http {
            nodes.retry(|| http_get(*address, "/readyz/cluster"))?;
            nodes.retry(|| healthy_status(*address))?;
        }
        Ok(Own { nodes, peers, native, amqp, http, queues: 0 })
    }

    /// Returns the AMQP listener of each node.
    pub(super) fn amqp(&self) -> &[SocketAddr] {
        &self.amqp
    }

    /// Returns the index of a shard's leader. Fails unless all nodes are replicating.
    pub(super) fn leader_of(&mut self, shard: usize) -> Result<usize> {
        let (address, peers) = (self.http[0], &self.peers);
        self.nodes.retry(|| {
            let status = healthy_status(address)?;
            let of_shard = if shard == 0 { &status } else { &status["shards"][shard] };
            let leader = of_shard["leader"].as_str();
            peers.iter().position(|peer| Some(peer.as_str()) == leader).context("it has no leader")
        })
    }
}

/// Returns the status on a node. Fails unless the cluster is healthy and balanced.
fn healthy_status(http: SocketAddr) -> Result<Value> {
    let status: Value = serde_json::from_str(&http_get(http, "/v1/cluster")?)?;
    ensure!(status["state"] == "healthy", "its state is {}", status["state"]);
    ensure!(status["placement"]["balanced"] != false, "its shards are not balanced");
    Ok(status)
}

impl Cluster for Own {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn run(&mut self, column: Column, load: &AnsweredLoad, mark: Mark<'_>) -> Result<AnsweredRun> {
        let leader = self.leader_of(0)?;
        if column == Column::Amqp {
            let path = DurablePeer::new(self.amqp[leader], RABBITMQ_QUORUM);
            return answered::run(&path, load, &Watch::default(), mark);
        }
        let node = if column == Column::BinaryAtFollower { (leader + 1) % NODES } else { leader };
        self.queues += 1;
        let (access, name) = (Native(self.native[node]), format!("bench.{}", self.queues));
        let control = Control::open(&access)?;
        let place = Place { access: &access, control: &control, door: Door::Binary, name: &name };
        let queue = Queue::declare(place, QueueOptions::new(true))?;
        answered::run(&queue, load, &Watch::default(), mark)
    }
}

/// The native listener of one node.
#[derive(Debug)]
struct Native(SocketAddr);

impl Access for Native {
    fn open(&self) -> Result<Box<dyn Socket>> {
        let stream = TcpStream::connect(self.0)?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    fn login(&self) -> Login {
        Login::default()
    }
}
