//! Backs up a broker under full load, measures the effect on confirms, and verifies the backups.
//!
//! There are three queues. `backlog` is idle, and `flow` is published to and consumed at full
//! speed. `probe` has no consumer and receives one message at a time, whose confirm is timed. Each
//! round is a backup followed by an equally long period without one. Finally, every backup is
//! restored and read.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use indicatif::ProgressBar;
use serde_json::Value;

use crate::binary;
use crate::client::{Client, field};
use crate::figures::Figures;
use crate::server::{Launch, Server};
use crate::traffic::{Consumer, Publisher, append_body, number_of};
use crate::watch::wait_until;

const BODY_BYTES: usize = 256;
/// Messages that are acknowledged with one `confirm:synced`: a prime, so that the last line of acks
/// is never empty.
const SETTLE_STEP: u64 = 4_999;
/// So far the publisher of `flow` may be ahead of its consumer.
const AHEAD_MAX: u64 = 60_000;
const PAUSE: Duration = Duration::from_millis(1);

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Messages of 256 B that wait
    #[arg(long, default_value_t = 2_000_000)]
    pub messages: u64,
    /// Backups
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..100))]
    pub rounds: u64,
    /// Size of a segment of the log
    #[arg(long, default_value_t = 64 << 20)]
    pub segment_bytes: u64,
    /// Arguments for `courant backup`
    #[arg(last = true, default_value = "--full")]
    pub arguments: Vec<String>,
}

/// What clients know; each counts messages from number 0 on.
#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    confirmed: AtomicU64,
    settled: AtomicU64,
    probed: AtomicU64,
}

/// One backup, and what clients knew before it began.
struct Round {
    said: Value,
    confirmed: u64,
    /// Before it began, up to what may have been when it ended.
    settled: Range<u64>,
    probed: u64,
    /// With the backup, and without: when, and how many messages of `flow` were confirmed.
    periods: [(Range<Instant>, u64); 2],
}

/// Does all of it in `folder`. A restored folder that is wrong is an error; times are figures.
pub fn run(plan: &Plan, folder: &Path, progress: &ProgressBar) -> Result<Figures> {
    progress.set_length(2 * plan.rounds);
    let server = Launch::new(&folder.join("data"))?.segments(plan.segment_bytes).start()?;
    let (address, load) = (server.address()?, Load::default());
    for queue in ["backlog", "flow", "probe"] {
        Client::connect(address)?.line(&format!("DECLARE queue:{queue}"))?;
    }
    let mut backlog = Publisher::new(address, "queue:backlog", BODY_BYTES)?;
    backlog.publish(plan.messages, &mut |_, _| {})?;
    backlog.finish(&mut |_, _| {})?;
    let (rounds, confirms) = thread::scope(|threads| {
        let publisher = threads.spawn(|| load.publish(address));
        let consumer = threads.spawn(|| load.consume(address));
        let probe = threads.spawn(|| load.probe(address));
        let rounds = (0..plan.rounds).map(|_| load.round(plan, folder));
        let rounds: Result<Vec<_>> = rounds.inspect(|_| progress.inc(1)).collect();
        load.is_over.store(true, SeqCst);
        let panicked = |_| anyhow!("a client panicked");
        publisher.join().map_err(panicked)?.and(consumer.join().map_err(panicked)?)?;
        anyhow::Ok((rounds?, probe.join().map_err(panicked)??))
    })?;
    server.stop()?;
    for round in &rounds {
        round.verify(plan, folder).with_context(|| round.said.to_string())?;
        progress.inc(1);
    }
    Ok(figures(&rounds, &confirms))
}

impl Load {
    fn publish(&self, address: SocketAddr) -> Result<()> {
        let mut publisher = Publisher::new(address, "queue:flow", BODY_BYTES)?;
        // One that was refused shows as a gap in what is restored.
        let answer = &mut |number, _| self.confirmed.store(number + 1, SeqCst);
        while !self.is_over.load(SeqCst) {
            if publisher.sent() > self.settled.load(SeqCst) + AHEAD_MAX {
                thread::sleep(PAUSE);
            } else {
                publisher.publish(1000, answer)?;
            }
        }
        Ok(publisher.finish(answer)?)
    }

    fn consume(&self, address: SocketAddr) -> Result<()> {
        let mut consumer = Consumer::new(address, "queue:flow", 10_000)?;
        while !self.is_over.load(SeqCst) {
            // The queue is never empty, so that each backup shows where it ends.
            if self.confirmed.load(SeqCst) <= self.settled.load(SeqCst) + SETTLE_STEP {
                thread::sleep(PAUSE);
                continue;
            }
            for _ in 0..SETTLE_STEP {
                let handle = consumer.take()?.handle.context("no handle")?;
                consumer.ack(handle)?;
            }
            consumer.finish()?;
            self.settled.fetch_add(SETTLE_STEP, SeqCst);
        }
        Ok(())
    }

    /// Returns when each message was sent, and how long its confirm took.
    fn probe(&self, address: SocketAddr) -> Result<Vec<(Instant, Duration)>> {
        let (mut client, mut confirms) = (Client::connect(address)?, Vec::new());
        while !self.is_over.load(SeqCst) {
            let (mut body, sent) = (Vec::new(), Instant::now());
            append_body(confirms.len() as u64, BODY_BYTES, &mut body);
            client.publish("queue:probe", &body)?;
            confirms.push((sent, sent.elapsed()));
            self.probed.fetch_add(1, SeqCst);
            thread::sleep(PAUSE);
        }
        Ok(confirms)
    }

    fn round(&self, plan: &Plan, folder: &Path) -> Result<Round> {
        let before = self.settled.load(SeqCst);
        let flows = &mut || self.settled.load(SeqCst) > before;
        wait_until(Duration::from_mins(1), flows).context("there is no traffic")?;
        let [confirmed, settled, probed] =
            [&self.confirmed, &self.settled, &self.probed].map(|count| count.load(SeqCst));
        let mut arguments = vec!["backup", "series/", "--data", "data"];
        arguments.extend(plan.arguments.iter().map(String::as_str));
        let begun = Instant::now();
        let said = courant(folder, &arguments)?;
        let (ended, with) = (Instant::now(), self.confirmed.load(SeqCst));
        let settled = settled..self.settled.load(SeqCst) + SETTLE_STEP + 1;
        thread::sleep(ended - begun);
        let without = (ended..Instant::now(), self.confirmed.load(SeqCst) - with);
        let periods = [(begun..ended, with - confirmed), without];
        Ok(Round { said, confirmed, settled, probed, periods })
    }
}

impl Round {
    fn verify(&self, plan: &Plan, folder: &Path) -> Result<()> {
        let file = self.said["file"].as_str().context("no file")?;
        courant(folder, &["restore", file, "--data", "restored"])?;
        let server = Server::start(&folder.join("restored"))?;
        let backlog = numbers_in(&server, "backlog")?;
        ensure!(backlog == (0..plan.messages), "the backlog is {backlog:?}");
        let Self { confirmed, settled, probed, .. } = self;
        let probe = numbers_in(&server, "probe")?;
        ensure!(probe.start == 0 && probe.end >= *probed, "{probe:?} of {probed} confirmed");
        let flow = numbers_in(&server, "flow")?;
        ensure!(flow.end >= *confirmed, "{flow:?} of {confirmed} confirmed");
        ensure!(settled.contains(&flow.start), "{flow:?} are there, settled: {settled:?}");
        server.stop()?;
        Ok(std::fs::remove_dir_all(folder.join("restored"))?)
    }
}

/// Runs a command in the folder, and returns what it says with `--json`.
fn courant(folder: &Path, arguments: &[&str]) -> Result<Value> {
    let mut command = Command::new(binary::path()?);
    let output = command.args(arguments).arg("--json").current_dir(folder).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Consumes a queue and returns the numbers of its messages: an error unless each is unaltered,
/// and follows the one before.
pub fn numbers_in(server: &Server, queue: &str) -> Result<Range<u64>> {
    let (address, queue) = (server.address()?, format!("queue:{queue}"));
    let counts = Client::connect(address)?.line(&format!("STATS {queue}"))?;
    let ready: u64 = field(&counts, "ready").context("no count")?.parse()?;
    let (mut consumer, mut first) = (Consumer::new(address, &queue, 10_000)?, None);
    for place in 0..ready {
        let message = consumer.take()?;
        let number = number_of(&message.body).filter(|_| message.body.len() == BODY_BYTES);
        let number = number.with_context(|| format!("a message of {queue} is altered"))?;
        let due = *first.get_or_insert(number) + place;
        ensure!(number == due, "{queue} has {number} in the place of {due}");
        consumer.ack(message.handle.context("no handle")?)?;
    }
    consumer.finish()?;
    Ok(first.map_or(0..0, |first| first..first + ready))
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn figures(rounds: &[Round], confirms: &[(Instant, Duration)]) -> Figures {
    let median = |of: &dyn Fn(&Round) -> f64| percentile(rounds.iter().map(of).collect(), 50);
    let said = |key| median(&|round| round.said[key].as_f64().unwrap_or(f64::NAN));
    let mut figures = Figures::default();
    figures.add("size of a backup", said("bytes") / 1e6, "MB", None);
    figures.add("its time", said("ms") / 1e3, "s", None);
    let [with, without] = [(0, "with a backup"), (1, "without")].map(|(at, name)| {
        let rate = median(&|round| {
            let (period, count) = &round.periods[at];
            *count as f64 / (period.end - period.start).as_secs_f64()
        });
        let p99 = median(&|round| {
            let within = confirms.iter().filter(|(sent, _)| round.periods[at].0.contains(sent));
            percentile(within.map(|(_, took)| took.as_secs_f64() * 1e3).collect(), 99)
        });
        figures.add(format!("messages a second, {name}"), rate, "", None);
        figures.add(format!("p99 of confirms, {name}"), p99, "ms", None);
        p99
    });
    figures.add("p99 with a backup, to that without", with / without, "x", Some(2.0));
    figures
}

fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() * percent / 100).copied().unwrap_or(f64::NAN)
}
