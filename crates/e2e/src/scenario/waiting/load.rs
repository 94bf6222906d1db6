//! The clients that put messages into a state, and the consumer that verifies them.

use super::Plan;
use super::states::{FORKS, Release, State, Worker};
use crate::client::{Client, Incoming, Message, field};
use crate::random::mix;
use crate::traffic::{append_body, number_of};
use crate::watch;
use anyhow::{Context as _, Result, bail, ensure};
use indicatif::ProgressBar;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

/// The messages of one write, and of one ack.
const BURST: u64 = 100;
/// The most bursts that wait for their confirms.
const WINDOW: u64 = 100;
const PREFETCH: u64 = 4_000;
/// The time for everything but publishing, before the first delayed message is due.
const MARGIN_MS: u64 = 20_000;
const PATIENCE: Duration = Duration::from_mins(1);

pub(super) fn now_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn sleep_until(at_ms: u64) {
    std::thread::sleep(Duration::from_millis(at_ms.saturating_sub(now_ms())));
}

pub(super) struct Load<'a> {
    plan: &'a Plan,
    state: &'a State,
    pub(super) progress: &'a ProgressBar,
    /// The time from which delayed messages are due.
    pub(super) due_ms: u64,
    /// The consumer whose unacked messages block the others.
    holder: Option<Client>,
}

impl<'a> Load<'a> {
    pub(super) fn new(plan: &'a Plan, state: &'a State, progress: &'a ProgressBar) -> Self {
        let speedup = if state.worker == Worker::None { 2 } else { 1 };
        let due_ms = now_ms() + MARGIN_MS + plan.messages * 1000 / plan.pace / speedup;
        Self { plan, state, progress, due_ms, holder: None }
    }

    /// Returns the due time of a message that is published with a delay.
    fn scattered_ms(&self, number: u64) -> u64 {
        self.due_ms + mix(number) % self.scatter_ms()
    }

    /// Returns the length of the period in which those messages become due.
    fn scatter_ms(&self) -> u64 {
        (self.plan.messages * 1000 / self.plan.pace).max(1)
    }

    pub(super) fn fill(&mut self, address: SocketAddr, numbers: Range<u64>) -> Result<()> {
        let (count, queue) = (numbers.end - numbers.start, self.state.queue.0);
        let settle = |command: &dyn Fn() -> String| {
            consume(address, (queue, count), command, &mut |_| Ok(()))
        };
        std::thread::scope(|scope| {
            let publisher = scope.spawn(|| self.publish(address, numbers));
            let delay = || self.due_ms.saturating_sub(now_ms());
            let settled = match self.state.worker {
                Worker::None | Worker::Hold(_) => Ok(()),
                Worker::Ack => settle(&|| "ACK".into()),
                Worker::Nack => settle(&|| format!("NACK delay:{} reason:down", delay())),
                Worker::Reject => settle(&|| "REJECT".into()),
            };
            // If the publisher fails, the worker only times out.
            publisher.join().expect("the publisher does not panic").and(settled)
        })?;
        let Worker::Hold(heads) = self.state.worker else { return Ok(()) };
        // A free message at the end arrives once the broker has passed all blocked ones.
        self.holder = None;
        let mut holder = Client::connect(address)?;
        holder.line(&format!("SUB queue:{queue} credit:{PREFETCH} visibility:3600000"))?;
        holder.publish(&format!("queue:{queue} ordering:free"), b"free")?;
        let all: Vec<_> =
            (0..=heads).map(|_| holder.message_within(PATIENCE)).collect::<Result<_, _>>()?;
        let free = all.iter().find(|it| it.body == b"free").and_then(|it| it.handle);
        holder.line(&format!("ACK msg_id:{} confirm:synced", free.context("no free message")?))?;
        self.holder = Some(holder);
        Ok(())
    }

    fn publish(&self, address: SocketAddr, numbers: Range<u64>) -> Result<()> {
        let (mut client, mut out, mut waiting) = (Client::connect_quiet(address)?, Vec::new(), 0);
        let (queue, bytes) = (self.state.queue.0, self.plan.body_bytes);
        for number in numbers.clone() {
            write!(out, "PUB queue:{queue}{}", (self.state.options)(number))?;
            if self.state.is_scattered() {
                write!(out, " deliver_at:{}", self.scattered_ms(number))?;
            }
            let (is_last, ends_burst) = (number + 1 == numbers.end, (number + 1) % BURST == 0);
            writeln!(out, "{} {bytes}", if is_last || ends_burst { " req:r" } else { "" })?;
            append_body(number, bytes, &mut out);
            out.push(b'\n');
            if is_last || ends_burst {
                client.send(&out)?;
                out.clear();
                waiting += 1;
                self.progress.inc(BURST);
            }
            while waiting > if is_last { 0 } else { WINDOW } {
                match client.incoming(PATIENCE)? {
                    Incoming::Ok(_) => waiting -= 1,
                    Incoming::Notice(it) if it.verb.ends_with("BLOCKED") => {}
                    other => bail!("the publisher received {other:?}"),
                }
            }
        }
        Ok(())
    }

    /// Consumes all messages, and verifies that each arrives once, in order and not early.
    /// Returns the greatest lateness, if they become due during the drain.
    pub(super) fn drain(&self, address: SocketAddr) -> Result<Option<Duration>> {
        let (mut queue, release) = (self.state.waits_in.0.to_owned(), self.state.release);
        match release {
            Release::Rewind => drop(Client::connect(address)?.line("REWIND queue:jobs")?),
            Release::Fork => queue = format!("fork{}", FORKS - 1),
            // The due times of retries differ by the time that their nacks took.
            Release::Later => sleep_until(self.due_ms + 3_000),
            Release::Scattered => sleep_until(self.due_ms),
            Release::Overdue => {
                sleep_until(self.due_ms + self.scatter_ms() + 1_000);
                watch::wait_until(PATIENCE, || is_all_due(address).unwrap_or(false))
                    .context("overdue messages are still delayed")?;
            }
            Release::AtOnce | Release::Sessions => {}
        }
        let mut seen = vec![false; usize::try_from(self.plan.messages)?];
        let (mut ranks, mut late_ms) = (HashMap::new(), None);
        let mut check = |message: &Message| {
            let number = number_of(&message.body).context("a body is damaged")?;
            let is_repeated = std::mem::replace(&mut seen[usize::try_from(number)?], true);
            ensure!(!is_repeated, "message {number} came twice");
            ensure!(release != Release::Later || message.attempt == 2, "{message:?} is no retry");
            if number % BURST == 0 {
                self.progress.inc(BURST);
            }
            if release == Release::Scattered {
                let (now_ms, due_ms) = (now_ms(), self.scattered_ms(number));
                ensure!(now_ms + 20 >= due_ms, "message {number} came early");
                late_ms = late_ms.max(Some(now_ms.saturating_sub(due_ms)));
                return Ok(());
            }
            let (line, rank) = (self.state.order)(number);
            ensure!(ranks.insert(line, rank) < Some(rank), "message {number} was overtaken");
            Ok(())
        };
        // With a single key, each ack would cost a round trip.
        let ack = if self.state.worker == Worker::Hold(1) { "" } else { "ACK" };
        consume(address, (&queue, self.plan.messages), &|| ack.into(), &mut check)?;
        Ok(late_ms.map(Duration::from_millis))
    }
}

/// The broker omits a count of 0.
fn is_all_due(address: SocketAddr) -> Result<bool> {
    let fields = Client::connect(address)?.line("STATS queue:jobs")?;
    Ok(field(&fields, "delayed").is_none())
}

/// Takes messages, and settles them with a command. An empty command selects automatic acks.
fn consume(
    address: SocketAddr,
    (queue, count): (&str, u64),
    command: &dyn Fn() -> String,
    check: &mut dyn FnMut(&Message) -> Result<()>,
) -> Result<()> {
    let (mut client, mut handles) = (Client::connect_quiet(address)?, String::new());
    let is_auto = command().is_empty();
    let mode = if is_auto { "ack:auto".into() } else { format!("credit:{PREFETCH}") };
    client.line(&format!("SUB queue:{queue} req:sub {mode}"))?;
    for taken in 1..=count {
        let message =
            client.message_within(PATIENCE).with_context(|| format!("message {taken}"))?;
        check(&message)?;
        if is_auto {
            continue;
        }
        write!(handles, " msg_id:{}", message.handle.context("a delivery has no handle")?)?;
        if taken == count {
            client.line(&format!("{}{handles} confirm:synced req:last", command()))?;
        } else if taken % BURST == 0 {
            client.send(format!("{}{}\n", command(), std::mem::take(&mut handles)).as_bytes())?;
        }
    }
    Ok(())
}
