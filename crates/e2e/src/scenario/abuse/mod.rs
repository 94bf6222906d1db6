//! Tests a broker under a memory cap, with a long backlog and many misbehaving consumers alongside
//! well-behaved clients.
//!
//! - The *backlog* is [`Plan::backlog_mib`] in one queue.
//! - *Stalled* readers send PONGs but never read. Half of them subscribe to the backlog, and half
//!   have live subscriptions to the flood.
//! - *Never-ackers* read from the backlog and never ack.
//! - The *flood* is a publisher at full speed and a consumer that keeps up.
//! - Two *healthy* pairs exchange a message every few milliseconds, one through a queue and one
//!   live.
//!
//! The scenario first measures only the flood and the healthy pairs. It then adds one stalled live
//! subscriber, and then all other clients. Finally, the misbehaving clients disconnect, and the
//! backlog is drained to verify that each message arrives once.

mod bad_consumers;
mod flood;
mod healthy;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use indicatif::ProgressBar;

use crate::client::{Client, field};
use crate::figures::Figures;
use crate::scenario::abuse::bad_consumers::BadConsumers;
use crate::scenario::abuse::healthy::{Latencies, Way};
use crate::scenario::memory_group::{self, MemoryGroup};
use crate::server::{Launch, Server};
use crate::traffic::{Consumer, Publisher, number_of};
use crate::watch::Watch;

const BACKLOG: &str = "queue:backlog";
const FLOOD: &str = "topic:flood";
const HEALTHY: &str = "queue:healthy";
const HEALTHY_LIVE: &str = "topic:healthy";
const BODY_BYTES: usize = 16 << 10;

/// Memory of the broker that is no page of a file. What the limits allow together is some 150 MiB;
/// the rest is what the allocator keeps for a while (279 MiB in all were seen).
const ANONYMOUS_BYTES_MAX: u64 = 320 << 20;
/// A healthy pair's p99 under abuse, as a multiple of the one without.
const LATENCY_TIMES_MAX: f64 = 2.0;

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Bodies that wait before it begins
    #[arg(long, default_value_t = 2048)]
    pub backlog_mib: u64,
    /// Readers that stopped
    #[arg(long, default_value_t = 200)]
    pub stalled: u32,
    /// Consumers that never ack
    #[arg(long, default_value_t = 200)]
    pub never_acking: u32,
    /// Length of each of the three measurements
    #[arg(long, default_value_t = 30)]
    pub seconds: u64,
    /// Memory that the broker may have, page cache included
    #[arg(long, default_value_t = 512)]
    pub cap_mib: u64,
    /// Show latencies and do not judge them, for machines with other work
    #[arg(long)]
    pub any_latency: bool,
}

/// Does all of it in the data directory `data`.
pub fn run(plan: &Plan, data: &Path, progress: &ProgressBar) -> Result<Figures> {
    let mut server = Launch::new(data)?.spawn()?;
    let _group = match memory_group::why_not() {
        None => Some(MemoryGroup::new(plan.cap_mib << 20, server.pid())?),
        Some(why) => {
            eprintln!("MEMORY IS NOT CAPPED, only measured: {why}");
            None
        }
    };
    server.wait_ready()?;
    let watch = Watch::start(server.pid());
    let mut figures = Figures::default();
    progress.set_length(6);
    prepare(&server)?;
    progress.set_message("backlog");
    let messages = fill(plan, &server)?;
    figures.bytes("backlog", messages * BODY_BYTES as u64, None);
    figures.bytes("anonymous memory, filling (most)", watch.take_peak().anonymous, None);
    progress.inc(1);

    progress.set_message("alone");
    let before = measure(plan, &server, None)?;
    before.show("alone", &mut figures);
    figures.bytes("anonymous memory, alone (most)", watch.take_peak().anonymous, None);
    progress.inc(1);

    let bound = Some(ANONYMOUS_BYTES_MAX);
    for (name, stalled, never_acking) in
        [("beside one", 1, 0), ("under abuse", plan.stalled, plan.never_acking)]
    {
        progress.set_message(name);
        let bad_consumers = BadConsumers::gather(server.address()?, stalled, never_acking)?;
        let after = measure(plan, &server, Some(&bad_consumers))?;
        after.show(name, &mut figures);
        after.compare(&before, name, !plan.any_latency, &mut figures);
        // Half of them are live. What the others are sent may fit into their sockets.
        let unseen = u64::from(stalled.div_ceil(2)).saturating_sub(slow_sessions(&server)?);
        figures.count(format!("stalled and not listed as slow, {name}"), unseen, Some(0));
        figures.count(format!("sent away, {name}"), bad_consumers.leave(), None);
        let memory = watch.take_peak().anonymous;
        figures.bytes(format!("anonymous memory, {name} (most)"), memory, bound);
        progress.inc(1);
    }
    dropped(&server, &mut figures)?;

    progress.set_message("drain");
    drain(&server, messages)?;
    figures.bytes("anonymous memory, draining (most)", watch.take_peak().anonymous, bound);
    drop(watch);
    ensure!(server.is_alive(), "the broker is gone:\n{}", server.stderr());
    server.stop()?;
    progress.finish_and_clear();
    Ok(figures)
}

fn prepare(server: &Server) -> Result<()> {
    let mut client = Client::connect(server.address()?)?;
    for destination in [BACKLOG, FLOOD, HEALTHY, HEALTHY_LIVE] {
        client.line(&format!("DECLARE {destination}"))?;
    }
    client.line(&format!("SUB {FLOOD} sub_id:s name:drain credit:0"))?;
    Ok(())
}

fn fill(plan: &Plan, server: &Server) -> Result<u64> {
    let messages = (plan.backlog_mib << 20) / BODY_BYTES as u64;
    let mut publisher = Publisher::new(server.address()?, BACKLOG, BODY_BYTES)?;
    let mut refused = None;
    let mut answer = |_, answer: Result<(), _>| refused = refused.take().or(answer.err());
    publisher.publish(messages, &mut answer)?;
    publisher.finish(&mut answer)?;
    match refused {
        Some(refused) => bail!("the backlog was refused: {refused}"),
        None => Ok(messages),
    }
}

/// What was seen in one measurement.
#[derive(Debug)]
struct Measurement {
    queue: Latencies,
    live: Latencies,
    /// Messages of the flood per second.
    flood: f64,
}

impl Measurement {
    fn show(&self, name: &str, figures: &mut Figures) {
        for (way, latencies) in [("queue", &self.queue), ("live", &self.live)] {
            for percent in [50, 99] {
                let milliseconds = latencies.at(percent).as_secs_f64() * 1e3;
                figures.add(format!("healthy {way} p{percent}, {name}"), milliseconds, "ms", None);
            }
        }
        figures.add(format!("flood, {name}"), self.flood, "/s", None);
    }

    fn compare(&self, before: &Self, name: &str, is_judged: bool, figures: &mut Figures) {
        let pairs = [("queue", &self.queue, &before.queue), ("live", &self.live, &before.live)];
        for (way, after, before) in pairs {
            let times = after.at(99).as_secs_f64() / before.at(99).as_secs_f64().max(1e-6);
            let bound = is_judged.then_some(LATENCY_TIMES_MAX);
            figures.add(format!("healthy {way} p99, {name}, times alone"), times, "x", bound);
        }
    }
}

/// Flood and healthy pairs for the time of the plan.
fn measure(
    plan: &Plan,
    server: &Server,
    bad_consumers: Option<&BadConsumers>,
) -> Result<Measurement> {
    let address = server.address()?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let flood = scope.spawn(|| flood::run(address, &is_over));
        let queue = scope.spawn(|| healthy::run(address, Way::Queue, &is_over));
        let live = scope.spawn(|| healthy::run(address, Way::Live, &is_over));
        let deadline = std::time::Instant::now() + Duration::from_secs(plan.seconds);
        let mut kept = Ok(());
        while std::time::Instant::now() < deadline && kept.is_ok() {
            kept = bad_consumers.map_or(Ok(()), BadConsumers::keep);
            std::thread::sleep(Duration::from_millis(100));
        }
        is_over.store(true, Ordering::SeqCst);
        let flooded = flood.join().unwrap_or_else(|_| bail!("the flood panicked"));
        let queue = queue.join().unwrap_or_else(|_| bail!("the healthy pair panicked"));
        let live = live.join().unwrap_or_else(|_| bail!("the healthy live pair panicked"));
        kept.context("the bad consumers")?;
        #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
        let flood = flooded.context("the flood")? as f64 / plan.seconds as f64;
        let queue = queue.context("the healthy pair")?;
        Ok(Measurement { queue, live: live.context("the healthy live pair")?, flood })
    })
}

/// How many sessions the broker says are slow.
fn slow_sessions(server: &Server) -> Result<u64> {
    let mut client = Client::connect(server.address()?)?;
    let fields = client.line("LIST sessions slow:yes count:1000")?;
    Ok(field(&fields, "count").context("a list without a count")?.parse()?)
}

/// What live subscribers did not get, as the broker counts it.
fn dropped(server: &Server, figures: &mut Figures) -> Result<()> {
    let stats = Client::connect(server.address()?)?.line("STATS")?;
    for (name, value) in stats.iter().filter(|(name, _)| name.starts_with("live_")) {
        figures.count(name.clone(), value.parse()?, None);
    }
    Ok(())
}

/// Every message of the backlog, once.
fn drain(server: &Server, messages: u64) -> Result<()> {
    let mut consumer = Consumer::new(server.address()?, BACKLOG, 1000)?;
    let mut seen = vec![false; usize::try_from(messages)?];
    for taken in 0..messages {
        let message = consumer.take().with_context(|| format!("{taken} of {messages} taken"))?;
        let number = number_of(&message.body).context("a body that is not whole")?;
        let place = seen.get_mut(usize::try_from(number)?).context("a message never sent")?;
        ensure!(!std::mem::replace(place, true), "message {number} came twice");
        consumer.ack(message.handle.context("a delivery without msg_id")?)?;
    }
    consumer.finish()?;
    Ok(())
}
