//! Gives each node a network namespace, and drops packets between nodes.
//!
//! The sandbox's own namespace routes between the nodes and holds the clients. A partition is a
//! routing rule that silently discards packets, so clients can always reach every node.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};

use super::names;

/// The first port of every node.
pub(super) const FIRST_PORT: u16 = 7530;
const CLUSTER_PORT: u16 = FIRST_PORT + 3;

/// What a partition drops between two groups of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// All packets.
    Both,
    /// The packets from the first group. Those from the second group still arrive.
    Packets,
    /// The connections that the first group opens. The second group can still call the first.
    Calls,
}

#[derive(Debug)]
pub(super) struct Network {
    subnet: u8,
    /// The processes that keep the namespaces alive while their nodes are down.
    holders: Vec<Child>,
    rules: Vec<String>,
}

impl Network {
    /// Creates the namespaces. Clusters that run at the same time need different subnets.
    pub(super) fn new(subnet: u8, size: usize) -> Result<Self> {
        ensure!(super::sandbox::is_inside(), "the network can only be set up in the sandbox");
        enable_forwarding()?;
        let mut network = Self { subnet, holders: Vec::new(), rules: Vec::new() };
        for node in 0..size {
            let mut unshare = Command::new("unshare");
            unshare.args(["--net", "sh", "-c", "echo; exec cat"]);
            let mut holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            let (pid, output) = (holder.id(), holder.stdout.take());
            network.holders.push(holder);
            output.context("no pipe")?.read_exact(&mut [0]).context("unshare failed")?;
            let (link, prefix) = (format!("node{subnet}-{node}"), format!("10.{subnet}.{node}"));
            let outside = format!(
                "link add {link} type veth peer name eth0 netns {pid}\n\
                 address add {prefix}.1/24 dev {link}\nlink set {link} up\nlink set lo up\n"
            );
            run_ip(Command::new("ip"), &outside)?;
            let inside = format!(
                "link set lo up\naddress add {prefix}.2/24 dev eth0\nlink set eth0 up\n\
                 route add default via {prefix}.1\n"
            );
            let mut nsenter = Command::new("nsenter");
            nsenter.arg(network.namespace(node)).arg("ip");
            run_ip(nsenter, &inside)?;
        }
        Ok(network)
    }

    pub(super) fn address(&self, node: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, self.subnet, u8::try_from(node).unwrap_or(u8::MAX), 2)
    }

    /// Returns the command that runs a program in a node's namespace.
    pub(super) fn wrapper(&self, node: usize) -> Vec<String> {
        vec!["nsenter".to_owned(), self.namespace(node)]
    }

    /// Runs a function on a thread in a node's namespace.
    pub(super) fn inside<T: Send>(
        &self,
        node: usize,
        work: impl FnOnce() -> T + Send,
    ) -> Result<T> {
        let namespace = std::fs::File::open(format!("/proc/{}/ns/net", self.holders[node].id()))?;
        let run =
            || rustix::thread::move_into_link_name_space(namespace.as_fd(), None).map(|()| work());
        Ok(std::thread::scope(|scope| scope.spawn(run).join())
            .ok()
            .context("a thread panicked")??)
    }

    /// Adds a partition between two groups.
    pub(super) fn cut(&mut self, cut: Cut, first: &[usize], second: &[usize]) -> Result<()> {
        let mut rules = self.rules.clone();
        for (from, to) in first.iter().flat_map(|from| second.iter().map(move |to| (*from, *to))) {
            let (from, to) = (self.address(from), self.address(to));
            let forward = format!("from {from} to {to}");
            match cut {
                Cut::Both => rules.extend([forward, format!("from {to} to {from}")]),
                Cut::Packets => rules.push(forward),
                Cut::Calls => rules.push(format!("{forward} ipproto tcp dport {CLUSTER_PORT}")),
            }
        }
        self.replace(rules)
    }

    /// Leaves only the links within a group, in one step.
    pub(super) fn connect_only(&mut self, group: &[usize]) -> Result<()> {
        let nodes = 0..self.holders.len();
        let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        let dropped =
            pairs.filter(|(from, to)| from != to && !(group.contains(from) && group.contains(to)));
        let rule = |(from, to)| format!("from {} to {}", self.address(from), self.address(to));
        let rules = dropped.map(rule).collect();
        self.replace(rules)
    }

    /// Makes the lookups of all nodes' names time out.
    pub(super) fn fail_names(&self) -> Result<()> {
        names::publish(self.subnet, std::iter::empty())
    }

    pub(super) fn heal(&mut self) -> Result<()> {
        names::publish(self.subnet, (0..self.holders.len()).map(|it| self.address(it)))?;
        self.replace(Vec::new())
    }

    fn replace(&mut self, mut rules: Vec<String>) -> Result<()> {
        rules.sort();
        rules.dedup();
        let mut batch = String::new();
        for (verb, these, others) in [("add", &rules, &self.rules), ("del", &self.rules, &rules)] {
            for rule in these.iter().filter(|rule| !others.contains(rule)) {
                // With the same priority, `ip` could take one rule for a more general one.
                let priority = if rule.contains("dport") { 101 } else { 100 };
                writeln!(batch, "rule {verb} {rule} blackhole priority {priority}")?;
            }
        }
        self.rules = rules;
        if batch.is_empty() { Ok(()) } else { run_ip(Command::new("ip"), &batch) }
    }

    fn namespace(&self, node: usize) -> String {
        format!("--net=/proc/{}/ns/net", self.holders[node].id())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.holders {
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}

/// If two threads enable forwarding at once, Linux can report success and leave it off.
fn enable_forwarding() -> std::io::Result<()> {
    static WRITER: Mutex<()> = Mutex::new(());
    let _writer = WRITER.lock();
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
}

pub(super) fn run_ip(mut command: Command, batch: &str) -> Result<()> {
    let mut child = command.args(["-batch", "-"]).stdin(Stdio::piped()).spawn()?;
    child.stdin.take().context("no pipe")?.write_all(batch.as_bytes())?;
    ensure!(child.wait()?.success(), "`ip` failed on:\n{batch}");
    Ok(())
}
