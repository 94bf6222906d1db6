//! The processes of a cluster: their lifetime, their readiness and their CPU time.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use courant_load::figure::float;
use tempfile::TempDir;

use crate::rivals::cost::Usage;
use crate::rivals::server::free_port;

/// The number of nodes in a cluster.
pub(super) const NODES: usize = 3;
/// The timeout for each step of forming a cluster.
const READY_WITHIN: Duration = Duration::from_mins(2);
/// How long a measurement waits for the nodes to finish earlier work.
const QUIET_WITHIN: Duration = Duration::from_secs(4);
/// The share of a core below which a node counts as quiet.
const QUIET_CPU_USE: f64 = 0.05;

/// Running processes and their directory, which are killed and deleted on drop.
#[derive(Debug)]
pub(super) struct Nodes {
    children: Vec<Child>,
    directory: TempDir,
}

impl Nodes {
    /// Creates an empty directory in `parent`.
    pub(super) fn new(parent: &Path) -> Result<Nodes> {
        let directory = TempDir::with_prefix_in("cluster-speed-", parent)?;
        Ok(Nodes { children: Vec::new(), directory })
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts a process. Its standard error goes to the terminal.
    pub(super) fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        let program = command.get_program();
        self.children.push(child.with_context(|| format!("cannot start {}", program.display()))?);
        Ok(())
    }

    /// Repeats `attempt` until it succeeds. Fails if a process exits or the time is up.
    pub(super) fn retry<T>(&mut self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            for child in &mut self.children {
                if let Some(status) = child.try_wait()? {
                    bail!("a node ended with {status}");
                }
            }
            ensure!(begun.elapsed() < READY_WITHIN, "the cluster is not ready: {error:#}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub(super) fn gauge(&self) -> Gauge {
        Gauge(self.children.iter().map(Child::id).collect())
    }

    /// Waits for `time`, and returns the share of a core that the busiest node used meanwhile.
    pub(super) fn highest_cpu_use(&self, time: Duration) -> Result<f64> {
        let (gauge, begun) = (self.gauge(), Instant::now());
        let before = gauge.read()?;
        std::thread::sleep(time);
        let busiest = gauge.read()?.cpu_ns_since(&before).into_iter().max().unwrap_or_default();
        Ok(float(busiest) / 1e9 / begun.elapsed().as_secs_f64())
    }

    /// Gives the nodes time to finish the work of their start or of the previous round.
    pub(super) fn wait_until_quiet(&self) -> Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < QUIET_WITHIN {
            if self.highest_cpu_use(Duration::from_millis(250))? < QUIET_CPU_USE {
                break;
            }
        }
        Ok(())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
        }
        for child in &mut self.children {
            let _ = child.wait();
        }
    }
}

/// Reads the CPU time of the processes with these IDs.
#[derive(Debug)]
pub(super) struct Gauge(Vec<u32>);

impl Gauge {
    pub(super) fn pids(&self) -> &[u32] {
        &self.0
    }

    pub(super) fn read(&self) -> Result<Reading> {
        self.0.iter().map(|pid| Usage::of_tree(*pid)).collect::<Result<_>>().map(Reading)
    }
}

/// The CPU time of each process, including that of its children.
#[derive(Debug)]
pub(super) struct Reading(Vec<Usage>);

impl Reading {
    /// Returns the nanoseconds that each process has used since an earlier reading.
    pub(super) fn cpu_ns_since(&self, earlier: &Reading) -> Vec<u64> {
        self.0.iter().zip(&earlier.0).map(|(now, then)| now.cpu_ns_since(then)).collect()
    }
}

/// Returns an unused loopback address for each node.
pub(super) fn free_addresses() -> Result<Vec<SocketAddr>> {
    free_addresses_for(NODES)
}

/// Like [`free_addresses`], for another number of nodes.
pub(super) fn free_addresses_for(nodes: usize) -> Result<Vec<SocketAddr>> {
    (0..nodes).map(|_| Ok(SocketAddr::from(([127, 0, 0, 1], free_port()?)))).collect()
}

/// Returns the body of an HTTP resource. Fails unless the status is 200.
pub(super) fn http_get(address: SocketAddr, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    // With HTTP/1.0, the response is not chunked and ends with the connection.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("incomplete HTTP response")?;
    let status = head.split(' ').nth(1).unwrap_or_default();
    ensure!(status == "200", "GET {path} returned {status}: {}", body.trim());
    Ok(body.to_owned())
}
