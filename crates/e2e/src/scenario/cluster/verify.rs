//! Collects the final state of a cluster for the history checker.

use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::history::Source;
use super::load::{KEPT, LIVE, Load, TICKS};
use super::session::{Session, with_session};
use crate::broker::site::Addresses;
use crate::cluster::{Node, WITHIN, poll};

/// How long the nodes must have been idle before their states are compared.
const IDLE: Duration = Duration::from_millis(1200);

/// A leader whose clock is less than a minute ahead may run the schedule that much earlier.
const EARLY_MAX: Duration = Duration::from_mins(1);

/// Stops all activity, kills the nodes once they have applied the same entries, and compares the
/// state in their directories.
pub(super) fn hashes(nodes: &mut [Node], load: &mut Load) -> Result<()> {
    load.stop();
    let pause = format!("DECLARE schedule:{TICKS} paused:yes");
    with_session(&addresses(nodes), |session| Ok(session.call(&pause)?))?;
    let (mut last, mut since) = (Vec::new(), Instant::now());
    let is_idle = poll(WITHIN, || {
        let applied: Vec<_> = nodes.iter().map(applied_index).collect();
        if applied != last {
            (last, since) = (applied, Instant::now());
        }
        let agree = last.iter().all(|index| index.is_some() && *index == last[0]);
        (agree && since.elapsed() > IDLE).then_some(())
    });
    is_idle.with_context(|| format!("the nodes did not apply the same entries: {last:?}"))?;
    for node in &*nodes {
        node.signal(rustix::process::Signal::KILL)?;
    }
    nodes.iter_mut().for_each(Node::kill);
    let hashes = nodes.iter().map(state_hash).collect::<Result<Vec<_>>>()?;
    load.history().check_hashes(&hashes);
    Ok(())
}

/// Drains the queues, and checks all operations and schedule runs. Returns the number of runs.
pub(super) fn messages(nodes: &[Node], load: &mut Load) -> Result<u64> {
    load.stop();
    let nodes = addresses(nodes);
    for (queue, source) in [(LIVE, Source::LiveRest), (KEPT, Source::Kept)] {
        let drained = with_session(&nodes, |session| drain(session, queue, source, load));
        drained.with_context(|| format!("cannot drain {queue}"))?;
    }
    load.history().check_operations();
    let due_ms = with_session(&nodes, due_times)?;
    let runs = due_ms.len() as u64;
    ensure!(runs > 0, "the schedule never ran");
    let latest = SystemTime::UNIX_EPOCH.elapsed()? + EARLY_MAX;
    load.history().check_runs(due_ms, u64::try_from(latest.as_millis())?);
    Ok(runs)
}

fn addresses(nodes: &[Node]) -> Vec<Addresses> {
    nodes.iter().map(|node| node.addresses).collect()
}

fn applied_index(node: &Node) -> Option<u64> {
    let status = node.status().ok()?;
    let own = status["nodes"].as_array()?.iter().find(|it| it["address"] == status["node"])?;
    own["applied_index"].as_u64()
}

fn state_hash(node: &Node) -> Result<String> {
    let output = Command::new(&node.binary).args(["inspect", "--json"]).arg(&node.data).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout)
        .with_context(|| format!("cannot inspect {}: {errors}", node.data.display()))?;
    let hash = &report["state_hash"];
    ensure!(!hash.is_null(), "{} has no state hash: {}", node.data.display(), report["damage"]);
    Ok(hash.to_string())
}

fn drain(session: &mut Session, queue: &str, source: Source, load: &Load) -> Result<()> {
    let mut progress = Instant::now();
    while !session.is_empty(queue)? {
        let messages = session.get(queue, 1000)?;
        load.received(source, &messages);
        session.ack(&messages)?;
        if messages.is_empty() {
            ensure!(progress.elapsed() < WITHIN, "the remaining messages are not delivered");
            std::thread::sleep(Duration::from_millis(20));
        } else {
            progress = Instant::now();
        }
    }
    Ok(())
}

fn due_times(session: &mut Session) -> Result<Vec<u64>> {
    let (mut due_ms, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = session.call(&format!("LIST messages queue:{TICKS} count:1000{cursor}"))?;
        for item in &page.items {
            due_ms.push(item.field("timestamp").context("a run without a timestamp")?.parse()?);
        }
        match page.field("after") {
            Some(after) => cursor = format!(" after:{after}"),
            None => return Ok(due_ms),
        }
    }
}
