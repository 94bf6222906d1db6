//! A cluster of Courant, or a standalone broker to compare it with.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Cluster;
use super::loads::{Clients, Load, Placement};
use super::nodes::{Nodes, free_addresses_for, http_get};
use crate::rivals::amqp::RABBITMQ_DURABLE;
use crate::rivals::durable::DurablePeer;
use crate::rivals::link::Link;
use crate::rivals::mqtt::MOSQUITTO;
use crate::rivals::ordinary::build_slow_sync;

/// How the nodes are started.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) binary: &'a Path,
    /// One node is a standalone broker.
    pub(super) size: usize,
    pub(super) shards: u16,
    pub(super) keeps_connections: bool,
    pub(super) sync_delay: Duration,
}

impl<'a> Setup<'a> {
    /// Returns the default settings.
    pub(super) fn new(binary: &'a Path, size: usize, shards: u16) -> Self {
        Self { binary, size, shards, keeps_connections: true, sync_delay: Duration::ZERO }
    }
}

/// The processes, and the addresses of each node.
#[derive(Debug)]
pub(super) struct Own {
    nodes: Nodes,
    peers: Vec<String>,
    native: Vec<SocketAddr>,
    amqp: Vec<SocketAddr>,
    mqtt: Vec<SocketAddr>,
    http: Vec<SocketAddr>,
}

fn write_secret(binary: &Path, directory: &Path) -> Result<PathBuf> {
    let secret = Command::new(binary).args(["cluster", "secret"]).output()?;
    let error = String::from_utf8_lossy(&secret.stderr);
    ensure!(secret.status.success(), "`courant cluster secret` failed: {}", error.trim());
    let path = directory.join("secret");
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?
        .write_all(&secret.stdout)?;
    Ok(path)
}

impl Own {
    /// Starts the nodes. Returns when all of them are voters, and the shards are balanced.
    pub(super) fn start(setup: Setup<'_>, parent: &Path) -> Result<Own> {
        let Setup { binary, size, shards, keeps_connections, sync_delay } = setup;
        let (free, mut nodes) = (|| free_addresses_for(size), Nodes::new(parent)?);
        let secret_file = write_secret(binary, nodes.directory())?;
        let peers: Vec<String> = free()?.iter().map(ToString::to_string).collect();
        let (native, amqp, mqtt, http) = (free()?, free()?, free()?, free()?);
        let slow_sync =
            (!sync_delay.is_zero()).then(|| build_slow_sync(sync_delay, nodes.directory()));
        let slow_sync = slow_sync.transpose()?;
        for (node, address) in peers.iter().enumerate() {
            let mut command = Command::new(binary);
            command.args(["serve", "--log", "error"]);
            // The audit log ignores the level, and would have a line for each queue.
            command.env("COURANT_AUDIT_FILE", nodes.directory().join(format!("audit-{node}")));
            let all =
                [("--native", &native), ("--amqp", &amqp), ("--mqtt", &mqtt), ("--http", &http)];
            for (flag, listeners) in all {
                command.arg(flag).arg(listeners[node].to_string());
            }
            if size > 1 {
                command.arg("--cluster-address").arg(address);
                command.arg("--cluster-peers").arg(peers.join(","));
                command.arg("--cluster-secret-file").arg(&secret_file);
                command.env("COURANT_CLUSTER_SHARDS", shards.to_string());
                command.env("COURANT_CLUSTER_KEEP_CONNECTIONS", keeps_connections.to_string());
            }
            command.envs(slow_sync.iter().map(|it| ("LD_PRELOAD", it)));
            nodes.spawn(command.arg("--data").arg(nodes.directory().join(node.to_string())))?;
        }
        for address in &http {
            nodes.retry(|| http_get(*address, "/readyz"))?;
            if size > 1 {
                nodes.retry(|| http_get(*address, "/readyz/cluster"))?;
                nodes.retry(|| healthy_status(*address))?;
            }
        }
        Ok(Own { nodes, peers, native, amqp, mqtt, http })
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

    fn clients(&mut self, load: Load, placement: Placement) -> Result<Option<Clients>> {
        let size = self.peers.len();
        let leader = if size > 1 { self.leader_of(0)? } else { 0 };
        let of = |all: &[SocketAddr]| placement.nodes().map(|it| all[(leader + it) % size]);
        let (amqp, mqtt) = (of(&self.amqp), of(&self.mqtt));
        Ok(Some(match load {
            Load::Confirm => Clients::python("confirm", amqp)?,
            Load::Paced => Clients::python("confirm-50", amqp)?,
            Load::Rpc => Clients::python("rpc", amqp)?,
            Load::Publishers | Load::Durable => {
                let ([publish_at, consume_at], durable) = (amqp, RABBITMQ_DURABLE);
                Clients::Durable(Box::new(DurablePeer { publish_at, consume_at, durable }), load)
            }
            Load::Qos0 => Clients::python("qos0", mqtt)?,
            Load::Live => Clients::Live(mqtt, &MOSQUITTO),
            Load::Retained => Clients::python("retained-30", mqtt)?,
        }))
    }

    fn finish(&mut self) -> Result<()> {
        let mut link = Link::open(self.native[0])?;
        link.ask(&(b"CONNECT {}\n", b"OK"))?;
        match link.ask(&(b"DELETE queue:bench\n", b"OK")) {
            Err(error) if !error.to_string().contains("no-such-queue") => Err(error),
            _ => Ok(()),
        }
    }

    fn entries(&mut self) -> Result<Option<u64>> {
        if self.peers.len() == 1 {
            return Ok(None);
        }
        let mut link = Link::open(self.native[0])?;
        link.ask(&(b"CONNECT {}\n", b"OK"))?;
        let stats = link.ask(&(b"STATS\n", b"OK"))?;
        let count = stats.split(' ').find_map(|it| it.strip_prefix("batches_committed:"));
        Ok(Some(count.context("STATS has no batches_committed")?.parse()?))
    }
}
