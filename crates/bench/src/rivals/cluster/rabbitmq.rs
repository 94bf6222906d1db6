//! A cluster of `rabbitmq-server`, with a quorum queue. The queue's leader is the node on which it
//! is declared, so all clients connect to the leader.

use std::fmt::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::Cluster;
use super::loads::{Clients, Load, Placement};
use super::nodes::{NODES, Nodes, free_addresses};
use crate::rivals::amqp::RABBITMQ_QUORUM;
use crate::rivals::durable::DurablePeer;
use crate::rivals::peer::{Place, port_mapper, rabbitmq_node, rabbitmq_script};
use crate::rivals::server::free_port;

/// The processes, and the AMQP address of the first node.
#[derive(Debug)]
pub(super) struct Rabbitmq {
    nodes: Nodes,
    address: SocketAddr,
    mapper_port: u16,
}

fn node_name(node: usize) -> String {
    format!("peer{node}@localhost")
}

impl Rabbitmq {
    /// Starts the nodes one at a time. Each joins those that are already running.
    pub(super) fn start(parent: &Path) -> Result<Rabbitmq> {
        let (mut nodes, mapper_port) = (Nodes::new(parent)?, free_port()?);
        nodes.spawn(&mut port_mapper(mapper_port))?;
        let addresses = free_addresses()?;
        let mut discovery =
            "cluster_formation.peer_discovery_backend = classic_config\n".to_owned();
        for (node, address) in addresses.iter().enumerate() {
            let (name, folder) = (node_name(node), nodes.directory().join(node.to_string()));
            std::fs::create_dir(&folder)?;
            writeln!(discovery, "cluster_formation.classic_config.nodes.{node} = {name}")?;
            let settings = if node == 0 { "" } else { discovery.as_str() };
            let place = Place { port: address.port(), folder: &folder, is_durable: true };
            let mut command = rabbitmq_node(&place, &name, mapper_port, settings)?;
            // The first node writes the shared secret, the Erlang cookie, to the home directory.
            nodes.spawn(command.env("HOME", nodes.directory()))?;
            nodes.retry(|| Ok(TcpStream::connect(address)?))?;
        }
        Ok(Rabbitmq { nodes, address: addresses[0], mapper_port })
    }

    /// Fails unless the queue has a running replica on every node, and the first node leads it.
    fn check_replicas(&self) -> Result<()> {
        let program = rabbitmq_script().with_file_name("rabbitmqctl");
        let mut command = Command::new(&program);
        command.env("HOME", self.nodes.directory()).env("ERL_EPMD_ADDRESS", "127.0.0.1");
        command.env("ERL_EPMD_PORT", self.mapper_port.to_string());
        command.env("RABBITMQ_CTL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}");
        command.args(["--silent", "--node", &node_name(0), "list_queues", "leader", "online"]);
        let output =
            command.output().with_context(|| format!("cannot start {}", program.display()))?;
        let listed = String::from_utf8_lossy(&output.stdout);
        let (leader, online) = listed.split_once('\t').unwrap_or_default();
        ensure!(
            leader == node_name(0) && (0..NODES).all(|node| online.contains(&node_name(node))),
            "the queue is not replicated as expected: rabbitmqctl printed {listed:?} and {:?}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}

impl Cluster for Rabbitmq {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn clients(&mut self, load: Load, placement: Placement) -> Result<Option<Clients>> {
        let path = Box::new(DurablePeer::new(self.address, RABBITMQ_QUORUM));
        let takes_part = (load, placement) == (Load::Durable, Placement::Leader);
        Ok(takes_part.then_some(Clients::Durable(path, load)))
    }

    fn finish(&mut self) -> Result<()> {
        self.check_replicas()
    }
}
