//! The CPU time of a process, in nanoseconds.
//!
//! The result is the larger of two values. The sum over running threads has nanosecond resolution.
//! The process total has only 10 ms resolution, but includes threads that have exited.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, bail};
use courant_load::Ran;

use crate::rivals::server::Server;

/// Nanoseconds in a tick of `/proc/PID/stat`.
const TICK_NS: u64 = 10_000_000;

/// What a load cost.
#[derive(Debug, Clone)]
pub struct Costs {
    /// Messages that arrived; copies count.
    pub messages: u64,
    /// How long it took.
    pub seconds: f64,
    /// The broker's processor time.
    pub broker_ns: u64,
}

/// Reads what a broker used, when a load begins and when it has ended.
#[derive(Debug)]
pub struct Meter<'a> {
    server: &'a Server,
    readings: Vec<Usage>,
}

impl<'a> Meter<'a> {
    /// Of a broker under load.
    #[must_use]
    pub fn new(server: &'a Server) -> Meter<'a> {
        Meter { server, readings: Vec::new() }
    }

    /// Takes a reading.
    pub fn read(&mut self) -> Result<()> {
        self.readings.push(self.server.usage()?);
        Ok(())
    }

    /// What it cost between the two readings.
    pub fn costs(&self, ran: &Ran) -> Result<Costs> {
        let [before, after] = &self.readings[..] else {
            bail!("{} readings of a load", self.readings.len())
        };
        let broker_ns = after.cpu_ns_since(before);
        Ok(Costs { messages: ran.messages, seconds: ran.seconds, broker_ns })
    }
}

/// What a process used since its start.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    threads_ns: u64,
    process_ns: u64,
}

impl Usage {
    /// Of a process, now.
    pub fn of(pid: u32) -> Result<Usage> {
        Ok(Usage { process_ns: process_ns(pid)?, threads_ns: thread_times(pid)?.values().sum() })
    }

    /// Of a process and all that it started, now.
    pub fn of_tree(pid: u32) -> Result<Usage> {
        let mut usage = Usage::of(pid)?;
        for child in descendants(pid)? {
            // A child may end between the listing and the reading.
            let Ok(more) = Usage::of(child) else { continue };
            usage.threads_ns += more.threads_ns;
            usage.process_ns += more.process_ns;
        }
        Ok(usage)
    }

    /// Nanoseconds of processor time since an earlier reading.
    #[must_use]
    pub fn cpu_ns_since(&self, earlier: &Usage) -> u64 {
        let threads = self.threads_ns.saturating_sub(earlier.threads_ns);
        let process = self.process_ns.saturating_sub(earlier.process_ns);
        // Both are rounded down to a tick.
        threads.max(process.saturating_sub(TICK_NS))
    }
}

/// Returns the CPU time of each thread of a process in nanoseconds, by thread ID.
pub(crate) fn thread_times(pid: u32) -> Result<BTreeMap<u32, u64>> {
    let mut times = BTreeMap::new();
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let task = task?;
        // A thread may end between the listing and the reading.
        let Ok(line) = fs::read_to_string(task.path().join("schedstat")) else { continue };
        let spent = line.split_whitespace().next().context("no time in schedstat")?;
        times.insert(task.file_name().to_string_lossy().parse()?, spent.parse()?);
    }
    Ok(times)
}

/// The processes that a process started, and those that they started.
fn descendants(pid: u32) -> Result<Vec<u32>> {
    let mut parents: Vec<(u32, u32)> = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(child) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let stat = fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let parent = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(1));
        if let Some(parent) = parent.and_then(|field| field.parse().ok()) {
            parents.push((child, parent));
        }
    }
    let mut found: Vec<u32> = vec![pid];
    let mut at = 0;
    while let Some(&parent) = found.get(at) {
        found.extend(parents.iter().filter(|(_, of)| *of == parent).map(|(child, _)| *child));
        at += 1;
    }
    found.remove(0);
    Ok(found)
}

/// User and system time of a process, threads that ended included.
fn process_ns(pid: u32) -> Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("no name in stat")?;
    let ticks = |at: usize| fields.split(' ').nth(at).and_then(|field| field.parse::<u64>().ok());
    let (user, system) = ticks(11).zip(ticks(12)).context("no times in stat")?;
    Ok((user + system) * TICK_NS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_seen() {
        let pid = std::process::id();
        let before = Usage::of(pid).unwrap();
        let mut sum = 0u64;
        let mut spent = 0;
        while spent < 30_000_000 {
            for n in 0..1_000_000u64 {
                sum = std::hint::black_box(sum.wrapping_add(n));
            }
            spent = Usage::of(pid).unwrap().cpu_ns_since(&before);
        }
        assert!(spent < 60_000_000_000, "{spent}");
    }

    #[test]
    fn children_belong_to_the_tree() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let found = descendants(std::process::id()).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(found.contains(&child.id()), "{found:?}");
    }
}
