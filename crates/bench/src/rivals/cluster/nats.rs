//! A cluster of nats-server, with a `JetStream` stream of three replicas in files. The servers keep
//! their default, which is not to sync before they confirm.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use courant_load::answered::{AnsweredPath, Parser};
use courant_load::socket::Socket;
use serde_json::{Value, json};

use super::Cluster;
use super::loads::{Clients, Load, Placement};
use super::nodes::{NODES, Nodes, free_addresses, http_get};
use crate::rivals::jetstream::{CONNECT, JETSTREAM, request};
use crate::rivals::link::{Answers, Link};
use crate::rivals::protocol::NATS;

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

    /// Creates the stream and its consumer, and returns the index of the stream's leader.
    fn create_stream(&mut self) -> Result<usize> {
        let stream = json!({
            "name": "bench", "subjects": ["bench"], "storage": "file", "num_replicas": NODES,
        });
        let consumer = json!({ "stream_name": "bench", "config": {
            "name": "c", "durable_name": "c", "deliver_subject": "d",
            "ack_policy": "explicit", "max_ack_pending": 65_535,
        }});
        let leader = self.create("STREAM.CREATE.bench", &stream)?;
        self.create("CONSUMER.CREATE.bench.c", &consumer)?;
        Ok(leader)
    }

    /// Creates a stream or a consumer, and returns the index of its leader.
    fn create(&mut self, operation: &str, body: &Value) -> Result<usize> {
        let clients = &self.clients;
        // Creation fails until the servers know each other, and it is safe to repeat.
        self.nodes.retry(|| {
            let response = request(clients[0], operation, &body.to_string())?;
            leader(&response).with_context(|| format!("{operation}: {response}"))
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

    fn clients(&mut self, load: Load, placement: Placement) -> Result<Option<Clients>> {
        let leader = match load {
            Load::Rpc | Load::Retained => return Ok(None),
            Load::Qos0 | Load::Live => 0,
            _ => self.create_stream()?,
        };
        let addresses = placement.nodes().map(|it| self.clients[(leader + it) % NODES]);
        Ok(Some(match load {
            Load::Confirm => Clients::python("jetstream", addresses)?,
            Load::Paced => Clients::python("jetstream-50", addresses)?,
            Load::Qos0 => Clients::python("nats", addresses)?,
            Load::Live => Clients::Live(addresses, &NATS),
            _ => Clients::Durable(Box::new(Stream(addresses)), load),
        }))
    }

    fn finish(&mut self) -> Result<()> {
        request(self.clients[0], "STREAM.DELETE.bench", "").map(drop)
    }
}

/// The stream `bench`, with publishers at the first address and a consumer at the second.
struct Stream([SocketAddr; 2]);

impl AnsweredPath for Stream {
    fn publisher(&self, number: usize) -> Result<Box<dyn Socket>> {
        let subscribe = format!("SUB _I{number:03} 1\r\nPING\r\n");
        Link::greeted_in(self.0[0], Answers::Lines, &[CONNECT, (subscribe.as_bytes(), b"PONG")])
    }

    fn consumer(&self) -> Result<Box<dyn Socket>> {
        Link::greeted_in(self.0[1], Answers::Lines, &[CONNECT, (b"SUB d 2\r\nPING\r\n", b"PONG")])
    }

    fn publish(&self, number: usize, out: &mut Vec<u8>, body: &[u8]) {
        out.extend_from_slice(format!("PUB bench _I{number:03} {}\r\n", body.len()).as_bytes());
        out.extend_from_slice(body);
        out.extend_from_slice(b"\r\n");
    }

    fn before(&self, _: usize, _: &mut Vec<u8>, _: usize) {}

    fn publisher_parser(&self) -> Box<dyn Parser> {
        (JETSTREAM.parser)()
    }

    fn consumer_parser(&self) -> Box<dyn Parser> {
        (JETSTREAM.parser)()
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
