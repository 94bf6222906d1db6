//! Tests the real binary with a long backlog of durable messages. It measures memory and disk use
//! and the time to resume after `kill -9`, and verifies that acks lead to reclaimed space.
//!
//! 1. Publish N messages.
//! 2. Kill the broker, restart it, and wait for the first delivery.
//! 3. Consume everything, and ack all but one message in a thousand.
//! 4. Ack the rest.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use courant_wire::Handle;
use indicatif::ProgressBar;

use crate::client::{Client, Message};
use crate::figures::Figures;
use crate::server::{Launch, Server};
use crate::traffic::{Consumer, Publisher, number_of};
use crate::watch::{self, Watch, on_disk};

const QUEUE: &str = "queue:backlog";

/// Resident bytes of the broker, while messages wait and after it was opened again.
const RESIDENT_BYTES_MAX: u64 = 300 << 20;
/// From the start after a `kill -9` to the first delivery.
const SERVING_WITHIN: Duration = Duration::from_secs(5);
/// From the last ack to the space being back.
const SPACE_BACK_WITHIN: Duration = Duration::from_mins(1);
/// What a folder may use beside twice the living bytes.
const DISK_BYTES_SPARE: u64 = 256 << 20;
/// What a folder without a message may have: the segment in use and one prepared, and a reserve.
const EMPTY_SEGMENTS_MAX: u64 = 3;
/// One in so many is left open.
const OPEN_ONE_IN: u64 = 1000;
/// Deliveries that may be open beside those.
const CREDIT: u32 = 10_000;

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Durable messages that wait
    #[arg(long, default_value_t = 1_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1000..))]
    pub messages: u64,
    /// Bytes of each body
    #[arg(long, default_value_t = 256)]
    pub body_bytes: usize,
}

/// Does all of it in the data directory `data`.
pub fn run(plan: &Plan, data: &Path, progress: &ProgressBar) -> Result<Figures> {
    let mut figures = Figures::default();
    progress.set_length(2 * plan.messages);
    let server = Launch::new(data)?.start()?;
    publish(plan, &server, data, progress, &mut figures)?;
    server.kill()?;
    let started = Instant::now();
    let server = Launch::new(data)?.start()?;
    let watch = Watch::start(server.pid());
    let ready = started.elapsed();
    let credit = CREDIT + u32::try_from(plan.messages / OPEN_ONE_IN)?;
    let mut consumer = Consumer::new(server.address()?, QUEUE, credit.min(65_535))?;
    let first = consumer.take()?;
    figures.time("ready after kill -9", ready, None);
    figures.time("first delivery after kill -9", started.elapsed(), Some(SERVING_WITHIN));
    let open = take(plan, &mut consumer, &first, progress, &mut figures)?;
    let peak = watch.take_peak().resident;
    figures.bytes("resident, reopened and drained (most)", peak, Some(RESIDENT_BYTES_MAX));
    wait_sparse(plan, &mut consumer, &open, data, &mut figures)?;
    for handle in open {
        consumer.ack(handle)?;
    }
    consumer.finish()?;
    wait_empty(&mut consumer, data, &mut figures)?;
    drop(watch);
    let exit = server.stop()?;
    progress.finish_and_clear();
    if !figures.is_good() {
        eprintln!("the broker said:\n{}", exit.stderr);
    }
    Ok(figures)
}

fn publish(
    plan: &Plan,
    server: &Server,
    data: &Path,
    progress: &ProgressBar,
    figures: &mut Figures,
) -> Result<()> {
    let mut client = Client::connect(server.address()?)?;
    client.line(&format!("DECLARE {QUEUE}"))?;
    let watch = Watch::start(server.pid());
    let started = Instant::now();
    let mut publisher = Publisher::new(server.address()?, QUEUE, plan.body_bytes)?;
    let mut refused = None;
    while publisher.sent() < plan.messages {
        let count = (plan.messages - publisher.sent()).min(10_000);
        publisher.publish(count, &mut |_, answer| {
            refused = refused.take().or(answer.err());
        })?;
        progress.set_position(publisher.sent());
        client.stay()?;
    }
    publisher.finish(&mut |_, answer| refused = refused.take().or(answer.err()))?;
    if let Some(refused) = refused {
        bail!("a message was refused: {refused}");
    }
    let seconds = started.elapsed().as_secs_f64();
    figures.count("messages", plan.messages, None);
    #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
    figures.add("published and confirmed", plan.messages as f64 / seconds, "/s", None);
    let peak = watch.take_peak().resident;
    figures.bytes("resident while queued (most)", peak, Some(RESIDENT_BYTES_MAX));
    figures.bytes("bodies", plan.messages * plan.body_bytes as u64, None);
    figures.bytes("disk, all queued", on_disk(data).bytes, None);
    Ok(())
}

/// Takes everything in order and leaves one in a thousand open.
fn take(
    plan: &Plan,
    consumer: &mut Consumer,
    first: &Message,
    progress: &ProgressBar,
    figures: &mut Figures,
) -> Result<Vec<Handle>> {
    let started = Instant::now();
    let mut open = Vec::new();
    check(first, 0)?;
    let mut message = first.clone();
    for number in 0..plan.messages {
        if number > 0 {
            message = consumer.take().with_context(|| format!("message {number}"))?;
            check(&message, number)?;
        }
        let handle = message.handle.context("a delivery without msg_id")?;
        if number % OPEN_ONE_IN == 0 {
            open.push(handle);
        } else {
            consumer.ack(handle)?;
        }
        if number % 10_000 == 0 {
            progress.inc(10_000);
        }
    }
    consumer.finish()?;
    let seconds = started.elapsed().as_secs_f64();
    #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
    figures.add("taken and acked", plan.messages as f64 / seconds, "/s", None);
    Ok(open)
}

fn check(message: &Message, expected: u64) -> Result<()> {
    let number = number_of(&message.body);
    ensure!(number == Some(expected), "message {number:?} came instead of {expected}");
    Ok(())
}

fn wait_sparse(
    plan: &Plan,
    consumer: &mut Consumer,
    open: &[Handle],
    data: &Path,
    figures: &mut Figures,
) -> Result<()> {
    let living = open.len() as u64 * plan.body_bytes as u64;
    let bound = 2 * living + DISK_BYTES_SPARE;
    wait_disk(consumer, |on_disk| on_disk.bytes <= bound, data)?;
    figures.bytes("disk, one in 1,000 open", on_disk(data).bytes, Some(bound));
    Ok(())
}

fn wait_empty(consumer: &mut Consumer, data: &Path, figures: &mut Figures) -> Result<()> {
    let took = wait_disk(consumer, |on_disk| on_disk.segments <= EMPTY_SEGMENTS_MAX, data)?;
    let on_disk = on_disk(data);
    figures.time("until segments were gone", took, None);
    figures.count("segments, drained", on_disk.segments, Some(EMPTY_SEGMENTS_MAX));
    figures.bytes("disk, drained", on_disk.bytes, Some(DISK_BYTES_SPARE));
    Ok(())
}

/// Waits for the disk, and stays connected meanwhile.
fn wait_disk(
    consumer: &mut Consumer,
    is_so: impl Fn(watch::OnDisk) -> bool,
    data: &Path,
) -> Result<Duration> {
    let mut stayed = Ok(());
    let took = watch::wait_until(SPACE_BACK_WITHIN, || {
        stayed = consumer.stay();
        stayed.is_err() || is_so(on_disk(data))
    });
    stayed?;
    Ok(took.unwrap_or(SPACE_BACK_WITHIN))
}
