//! The ordinary workloads, whose clients send one message and wait. Each runs on Courant, on the
//! [floor] and on one other broker.

pub(crate) mod clients;
pub(crate) mod counters;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use courant_load::figure::float;

use crate::rivals::comparison::{CPU, Comparison, Measure, P50, P99};
use crate::rivals::cost::thread_times;
use crate::rivals::floor;
use crate::rivals::peer::{self, PEERS, Place};
use crate::rivals::server::Server;
use clients::{Clients, Publishers, Python};
use counters::Counters;

/// The name, the title and the protocol of each workload.
pub const WORKLOADS: [(&str, &str, &str); 8] = [
    ("confirm", "AMQP confirm and ack", "amqp"),
    ("confirm-100", "AMQP at 100 per second", "amqp"),
    ("rpc", "AMQP RPC", "amqp"),
    ("transactions", "AMQP, two transactions", "amqp"),
    ("publishers", "200 native publishers", "native"),
    ("retained", "MQTT QoS 0, retained", "mqtt"),
    ("qos1", "MQTT QoS 1", "mqtt"),
    ("qos2", "MQTT QoS 2", "mqtt"),
];

/// The columns of the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    /// The binary under test.
    Courant,
    /// The minimal server.
    Floor,
    /// The broker that [`peer_of`] names.
    Peer,
}

/// Returns the name of the broker that Courant is compared with over a protocol.
pub fn peer_of(protocol: &str) -> &'static str {
    match protocol {
        "amqp" => "rabbitmq-server",
        "mqtt" => "mosquitto",
        _ => "redis-server",
    }
}

/// The options and the results of a run.
#[derive(Debug)]
pub struct Run {
    /// The duration of each measurement.
    pub time: Duration,
    /// The parent of the data directories.
    pub directory: PathBuf,
    /// The time that is added to each sync.
    pub sync_delay: Duration,
    /// Whether kernel events are counted. That slows a server down, so it takes a second pass.
    pub has_counts: bool,
    /// The figures of all completed rounds.
    pub comparison: Comparison,
}

impl Run {
    /// Starts a server, and adds one round of a workload to the results.
    pub fn measure(&mut self, workload: (&str, &'static str, &str), column: Column) -> Result<()> {
        let (name, title, protocol) = workload;
        let server = self.start(protocol, column)?;
        let mut clients: Box<dyn Clients> = match protocol {
            "native" => Box::new(Publishers::connect(server.address(), column == Column::Peer)?),
            _ => Box::new(Python::start(name, [server.address().port(); 2])?),
        };
        // The first pass is a warmup.
        clients.run(self.time)?;
        let (before, log_ns) = (server.usage()?, log_thread_ns(server.pid())?);
        let mut latencies = clients.run(self.time)?;
        let cpu_ns = float(server.usage()?.cpu_ns_since(&before));
        latencies.sort_unstable();
        let mut add = |measure, value| self.comparison.add(column as usize, title, measure, value);
        add(CPU, cpu_ns / float(latencies.len() as u64) / 1e3);
        add(P50, float(latencies[latencies.len() / 2]));
        add(P99, float(latencies[latencies.len() * 99 / 100]));
        if name == "publishers" && column == Column::Courant {
            let share = 100.0 * float(log_thread_ns(server.pid())? - log_ns) / cpu_ns;
            add(Measure::cost("WAL thread", "% of CPU", 0), share);
        }
        if self.has_counts {
            let counters = Counters::start(&[server.pid()])?;
            let operations = float(clients.run(self.time / 2)?.len() as u64);
            for (name, count) in counters.stop()? {
                add(Measure::cost(name, "per operation", 2), count / operations);
            }
        }
        Ok(())
    }

    fn start(&self, protocol: &str, column: Column) -> Result<Server> {
        Server::peer(&self.directory, |port, folder| {
            let place = Place { port, folder, is_durable: true };
            let mut commands = match column {
                Column::Courant => vec![peer::courant(&place, &format!("--{protocol}"))?],
                Column::Floor => {
                    let mut command = Command::new(std::env::current_exe()?);
                    command.args([floor::ARGUMENT, protocol, &port.to_string()]).arg(folder);
                    vec![command]
                }
                Column::Peer => {
                    let peer = PEERS.iter().find(|it| it.protocol.name == peer_of(protocol));
                    (peer.context("unknown peer")?.commands)(&place)?
                }
            };
            let server = commands.last_mut().context("no command")?;
            if protocol != "native" {
                server.envs([("COURANT_ADMIN_USER", "guest"), ("COURANT_ADMIN_PASSWORD", "guest")]);
            }
            if !self.sync_delay.is_zero() {
                server.env("LD_PRELOAD", build_slow_sync(self.sync_delay, folder)?);
            }
            Ok(commands)
        })
    }
}

/// Returns the CPU time of the WAL thread, which is the only one whose work cannot be shared.
fn log_thread_ns(pid: u32) -> Result<u64> {
    let name = |id| std::fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
    Ok(thread_times(pid)?.into_iter().filter(|(id, _)| name(*id) == "log\n").map(|it| it.1).sum())
}

/// Builds the library that delays syncs, and returns its path.
pub(crate) fn build_slow_sync(delay: Duration, directory: &Path) -> Result<PathBuf> {
    let (source, library) = (directory.join("slow_sync.c"), directory.join("slow_sync.so"));
    std::fs::write(&source, include_str!("slow_sync.c"))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o"]).arg(&library);
    compiler.arg(format!("-DDELAY_US={}", delay.as_micros())).arg(source);
    ensure!(compiler.status().context("cannot run cc")?.success(), "cannot compile slow_sync.c");
    Ok(library)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn the_library_delays_a_sync() {
        let (directory, delay) = (tempfile::tempdir().unwrap(), Duration::from_millis(300));
        let library = build_slow_sync(delay, directory.path()).unwrap();
        let start = std::time::Instant::now();
        let synced = Command::new("sync").arg(&library).env("LD_PRELOAD", &library).status();
        assert!(synced.unwrap().success() && start.elapsed() >= delay);
    }
}
