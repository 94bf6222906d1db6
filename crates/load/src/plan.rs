//! Runs workloads one after another against one broker, in rounds.
//!
//! Each round runs every workload once, so that temporary load on the machine affects all of them.
//! Each workload has its own queue or topics, named `bench.…`, which are deleted afterward. A
//! workload that fails is not run again.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};

use crate::answered::{self, AnsweredLoad, AnsweredRun};
use crate::courant::{
    Access, Answer, Control, Door, Place, Queue, QueueOptions, Refused, Requests, Topic,
};
use crate::figure::{Histogram, float};
use crate::latency::{self, LatencyLoad};
use crate::live::{self, LiveLoad};
use crate::report::{Kind, Latency, Measured, Round, Settings};
use crate::watch::Watch;
use crate::{Mark, Ran, clock};

/// The keepalive interval of the control session.
const SIGN_EVERY: Duration = Duration::from_secs(5);
/// A round that is interrupted sooner than this has no results.
const SECONDS_MIN: f64 = 0.1;
/// The default window, in bytes of ready or unconfirmed messages.
const WINDOW_BYTES: usize = 64 << 20;

/// Returns the default settings for a type of workload.
#[must_use]
pub fn settings(kind: Kind, size_bytes: usize, seconds: f64) -> Settings {
    let messages = (WINDOW_BYTES / size_bytes.max(1)).max(1) as u64;
    let window = match kind {
        Kind::Live | Kind::Latency => None,
        // The ready and the unacked messages must both fit into the memory of a transient queue.
        Kind::Queue => Some((messages / 4).clamp(1, 16_000)),
        Kind::Durable => Some(messages.min(1000)),
        Kind::Request => Some(1),
    };
    Settings { publishers: 1, subscribers: 1, size_bytes, window, rate: None, seconds }
}

/// A broker under test, with the remarks and errors collected so far.
pub struct Bench<'a> {
    access: &'a dyn Access,
    door: Door,
    watch: &'a Watch,
    control: Control,
    /// Makes this run's names unique.
    tag: String,
    /// Caveats about the results.
    pub remarks: Vec<String>,
    /// The errors that occurred.
    pub faults: Vec<String>,
}

impl<'a> Bench<'a> {
    /// Begins a session.
    pub fn open(access: &'a dyn Access, door: Door, watch: &'a Watch) -> Result<Bench<'a>> {
        let control = Control::open(access)?;
        let tag = format!("{:04x}", RandomState::new().hash_one(clock::now()) >> 48);
        let (remarks, faults) = (Vec::new(), Vec::new());
        Ok(Bench { access, door, watch, control, tag, remarks, faults })
    }

    /// Runs all workloads for a number of rounds, and adds the results to each.
    pub fn run(&mut self, loads: &mut [Measured], rounds: usize) {
        self.look_at_stats();
        let mut failed = vec![false; loads.len()];
        for round in 0..rounds {
            for (at, load) in loads.iter_mut().enumerate() {
                if self.watch.is_ended() {
                    return;
                }
                if failed[at] {
                    continue;
                }
                let name = format!("{}, round {} of {rounds}", load.name, round + 1);
                let time = Duration::from_secs_f64(load.settings.seconds);
                self.watch.begin(name, round * failed.len() + at, time);
                match self.measure(load, at) {
                    Ok(round) => {
                        let is_short = self.watch.is_ended() && round.seconds < SECONDS_MIN;
                        load.rounds.extend((!is_short && round.messages > 0).then_some(round));
                    }
                    Err(error) => {
                        failed[at] = true;
                        if self.note_fault(&load.name, &error) {
                            return;
                        }
                    }
                }
            }
        }
    }

    /// Adds a remark if the broker's CPU time is not available.
    fn look_at_stats(&mut self) {
        let why = match self.control.ask("STATS") {
            Ok(stats) if stats.number("cpu_us").is_some() => return,
            Ok(_) => "the broker does not report it".to_owned(),
            Err(error) => format!("STATS failed: {error:#}"),
        };
        self.remarks.push(format!("The broker's CPU time is not available: {why}"));
    }

    /// Returns true if the broker is gone.
    fn note_fault(&mut self, load: &str, error: &anyhow::Error) -> bool {
        let is_gone = self.control.ask("STATS").is_err_and(|error| !error.is::<Refused>());
        self.faults.push(if is_gone {
            format!("{load}: lost the connection to the broker: {}", error.root_cause())
        } else {
            format!("{load}: {error:#}")
        });
        is_gone
    }

    /// One round of one load.
    fn measure(&self, load: &Measured, at: usize) -> Result<Round> {
        let name = format!("bench.{}.{at}", self.tag);
        let place =
            Place { access: self.access, control: &self.control, door: self.door, name: &name };
        let before = self.control.ask("STATS").ok();
        let (is_over, mut readings) = (AtomicBool::new(false), Vec::new());
        let ran = std::thread::scope(|scope| {
            let keeper = scope.spawn(|| {
                while !is_over.load(Ordering::SeqCst) {
                    std::thread::park_timeout(SIGN_EVERY);
                    let _ = self.control.sign();
                }
            });
            let ran = self.load(load, place, &mut || {
                readings.push(Reading::now(&self.control));
                Ok(())
            });
            is_over.store(true, Ordering::SeqCst);
            keeper.thread().unpark();
            ran
        });
        let cleaned = clean(&self.control, load, &name);
        let ran = ran.with_context(|| counted(before.as_ref(), &self.control))?;
        cleaned?;
        let [before, after] = &readings[..] else {
            return Err(anyhow!("expected 2 readings for the workload, got {}", readings.len()));
        };
        Ok(round(&ran, before, after))
    }

    fn load(&self, load: &Measured, place: Place<'_>, mark: Mark<'_>) -> Result<Outcome> {
        let settings = &load.settings;
        let (body_bytes, time) = (settings.size_bytes, Duration::from_secs_f64(settings.seconds));
        let answered = AnsweredLoad {
            publishers: settings.publishers,
            consumers: settings.subscribers,
            body_bytes,
            is_confirmed: load.kind != Kind::Queue,
            window: settings.window.unwrap_or(1).max(1),
            rate: settings.rate,
            time,
        };
        let watch = self.watch;
        match load.kind {
            Kind::Live => {
                let window = settings.window;
                let full = LiveLoad::new(settings.publishers, settings.subscribers, time);
                let full = LiveLoad { body_bytes, window, ..full };
                let ran = live::run(&Topic::declare(place)?, &full, watch, mark)?;
                Ok(Outcome { ran, confirmed: None, latency_ns: None, late_ns: None })
            }
            Kind::Latency => {
                let steady = LatencyLoad { rate: settings.rate.unwrap_or(1), body_bytes, time };
                let run = latency::run(&Topic::declare(place)?, &steady, watch, mark)?;
                let (latency_ns, late_ns) = (Some(run.latency_ns), Some(run.late_ns));
                Ok(Outcome { ran: run.ran, confirmed: None, latency_ns, late_ns })
            }
            Kind::Queue | Kind::Durable => {
                let options = QueueOptions::new(load.kind == Kind::Durable);
                let queue = Queue::declare(place, options)?;
                answered::run(&queue, &answered, watch, mark).map(Outcome::from)
            }
            Kind::Request => {
                let requests = Requests::declare(place, settings.publishers, body_bytes)?;
                answered::run(&requests, &answered, watch, mark).map(Outcome::from)
            }
        }
    }
}

/// The results common to all workloads.
struct Outcome {
    ran: Ran,
    /// A second.
    confirmed: Option<f64>,
    latency_ns: Option<Histogram>,
    late_ns: Option<Histogram>,
}

impl From<AnsweredRun> for Outcome {
    fn from(run: AnsweredRun) -> Self {
        let has_answers = !run.answered_ns.is_empty();
        Outcome {
            ran: run.ran,
            confirmed: has_answers.then(|| float(run.ran.messages) / run.published_seconds),
            latency_ns: Some(run.answered_ns),
            late_ns: Some(run.late_ns),
        }
    }
}

/// The resources used up to one moment.
struct Reading {
    broker_us: Option<u64>,
    broker_bytes: Option<u64>,
    load: Duration,
}

impl Reading {
    fn now(control: &Control) -> Reading {
        let stats = control.ask("STATS").ok();
        let number = |key| stats.as_ref().and_then(|stats| stats.number(key));
        let broker_bytes = number("memory_bytes").filter(|bytes| *bytes > 0);
        Reading { broker_us: number("cpu_us"), broker_bytes, load: clock::cpu() }
    }
}

fn round(outcome: &Outcome, before: &Reading, after: &Reading) -> Round {
    let Outcome { ran, confirmed, latency_ns, late_ns } = outcome;
    let messages = float(ran.messages).max(1.0);
    let broker_us = after.broker_us.zip(before.broker_us);
    let load_us = after.load.saturating_sub(before.load).as_secs_f64() * 1e6;
    Round {
        messages: ran.messages,
        seconds: ran.seconds,
        per_second: float(ran.messages) / ran.seconds,
        confirmed_per_second: *confirmed,
        broker_cpu_us: broker_us.map(|(now, then)| float(now.saturating_sub(then)) / messages),
        load_cpu_us: load_us / messages,
        broker_memory_bytes: after.broker_bytes,
        latency_us: latency_ns.as_ref().and_then(Latency::of),
        late_us: late_ns.as_ref().and_then(Latency::of),
    }
}

/// Deletes the objects that a workload declared.
fn clean(control: &Control, load: &Measured, name: &str) -> Result<()> {
    let delete = |what: &str| match control.ask(&format!("DELETE {what}")) {
        // A user who could not declare it has nothing to delete.
        Err(error) if !error.is::<Refused>() => Err(error),
        _ => Ok(()),
    };
    if load.kind == Kind::Request {
        for requester in 0..load.settings.publishers {
            delete(&format!("topic:{name}.reply{requester}"))?;
        }
    }
    let is_queue = matches!(load.kind, Kind::Queue | Kind::Durable);
    delete(&format!("{}:{name}", if is_queue { "queue" } else { "topic" }))
}

/// Describes the broker's own message counts for a failed workload.
fn counted(before: Option<&Answer>, control: &Control) -> String {
    let now = control.ask("STATS").ok();
    let Some((before, now)) = before.zip(now.as_ref()) else {
        return "the broker's message counts are not available".to_owned();
    };
    let since = |key| now.number(key).zip(before.number(key)).map_or(0, |(now, then)| now - then);
    format!(
        "the broker's message counts: {} published, {} delivered, {} dropped",
        since("published"),
        since("delivered") + since("live_delivered"),
        since("live_dropped_slow") + since("live_dropped_crowded")
    )
}
