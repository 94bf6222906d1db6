//! A cluster of nats-server, with a `JetStream` stream of three replicas in files. The servers keep
//! their default, which is not to sync before they confirm.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use courant_load::Mark;
use courant_load::answered::{self, AnsweredLoad, AnsweredRun};
use courant_load::watch::Watch;
use serde_json::{Value, json};

use super::nodes::{NODES, Nodes, free_addresses, http_get};
use super::{Cluster, Column};
use crate::rivals::durable::DurablePeer;
use crate::rivals::jetstream::{JETSTREAM_EXISTING, request};

/// The processes, and the client address of each. A server's name is its index.
#[derive(Debug)]
pub(super) struct Nats {
    nodes: Nodes,
    clients: Vec<SocketAddr>,
}

impl Nats {
    /// Starts the servers. Returns when all of them are healthy.
    pub(super) fn start(parent: &Path) -> Result<Nats> {
        let mut nodes = Nodes::new(parent)?;
        let (clients, monitors) = (free_addresses()?, free_addresses()?);
        let routes: Vec<String> =
            free_addresses()?.iter().map(|address| format!("nats://{address}")).collect();
        for (node, route) in routes.iter().enumerate() {
            let name = node.to_string();
            let mut command = Command::new("nats-server");
            command.args(["--addr", "127.0.0.1", "--port", &clients[node].port().to_string()]);
            command.args(["--http_port", &monitors[node].port().to_string()]);
            command.args(["--name", &name, "--cluster_name", "bench"]);
            command.arg("--cluster").arg(route).arg("--routes").arg(routes.join(","));
            command.arg("--jetstream").arg("--store_dir").arg(nodes.directory().join(&name));
            nodes.spawn(command.arg("--log").arg(nodes.directory().join(format!("{name}.log"))))?;
        }
        for address in &monitors {
            nodes.retry(|| http_get(*address, "/healthz"))?;
        }
        Ok(Nats { nodes, clients })
    }

    /// Creates a stream or a consumer, and returns the client address of its leader.
    fn create(&mut self, operation: &str, body: &Value) -> Result<SocketAddr> {
        let clients = &self.clients;
        // Creation fails until the servers know each other, and it is safe to repeat.
        self.nodes.retry(|| {
            let response = request(clients[0], operation, &body.to_string())?;
            let leader = leader(&response).with_context(|| format!("{operation}: {response}"))?;
            clients.get(leader).copied().context("the leader is not one of the servers")
        })
    }
}

/// Returns the index of the leader of a stream or a consumer that has a replica on every server.
fn leader(info: &Value) -> Result<usize> {
    let followers = info["cluster"]["replicas"].as_array().map_or(0, Vec::len);
    ensure!(followers == NODES - 1, "it has {followers} followers instead of {}", NODES - 1);
    Ok(info["cluster"]["leader"].as_str().context("it has no leader")?.parse()?)
}

impl Cluster for Nats {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn run(&mut self, _: Column, load: &AnsweredLoad, mark: Mark<'_>) -> Result<AnsweredRun> {
        let stream = json!({
            "name": "bench", "subjects": ["bench"], "storage": "file", "num_replicas": NODES,
        });
        let consumer = json!({ "stream_name": "bench", "config": {
            "name": "c", "durable_name": "c", "deliver_subject": "d",
            "ack_policy": "explicit", "max_ack_pending": 65_535,
        }});
        let path = DurablePeer {
            publish_at: self.create("STREAM.CREATE.bench", &stream)?,
            consume_at: self.create("CONSUMER.CREATE.bench.c", &consumer)?,
            durable: JETSTREAM_EXISTING,
        };
        let run = answered::run(&path, load, &Watch::default(), mark);
        let deleted = request(path.publish_at, "STREAM.DELETE.bench", "")?;
        ensure!(deleted["success"] == true, "cannot delete the stream: {deleted}");
        run
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_needs_a_leader_and_all_replicas() {
        let info = |name: Value, replicas: Value| {
            leader(&json!({ "cluster": { "leader": name, "replicas": replicas } })).ok()
        };
        assert_eq!(info(json!("2"), json!([{}, {}])), Some(2));
        assert_eq!(info(json!("2"), json!([{}])), None);
        assert_eq!(info(Value::Null, json!([{}, {}])), None);
        assert!(leader(&json!({ "error": { "code": 503 } })).is_err());
    }
}
