//! Draws a job queue, its producers, its workers, and what an operator does meanwhile.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::client::{Endpoint, Protocol};
use crate::plan::{Draw, Feature};
use crate::programs::List;
use crate::world::faults::FaultKind;

/// The lowest `max_attempts` that a queue or a policy sets. No job that succeeds fails this often.
pub(super) const ATTEMPTS: usize = 4;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script {
    pub(super) queue: String,
    pub(super) settings: Vec<String>,
    /// The queue of the dead letters.
    pub(super) dead: String,
    /// The queue for the workers' outputs, and its settings. It may be that of the stored results.
    pub(super) output: String,
    pub(super) output_settings: Vec<String>,
    pub(super) collector: Endpoint,
    pub(super) producers: Vec<Producer>,
    pub(super) workers: Vec<Worker>,
    pub(super) operator_server: usize,
    /// Each follows a pause, in milliseconds.
    pub(super) operations: Vec<(u64, Operation)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Producer {
    pub(super) endpoint: Endpoint,
    /// The most publishes that it sends before it waits for their confirms.
    pub(super) window: usize,
    pub(super) pause_ms: u64,
    pub(super) jobs: Vec<Job>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) name: String,
    /// The options of its PUB, each with a leading space.
    pub(super) options: String,
    pub(super) fate: Fate,
}

/// What the workers do with a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fate {
    Succeeds,
    /// The first delivery is nacked.
    FailsOnce,
    /// The lease of the first delivery expires.
    HangsOnce,
    /// The first worker drops its connection.
    CrashesOnce,
    AlwaysFails,
    IsRejected,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Worker {
    pub(super) endpoint: Endpoint,
    pub(super) prefetch: u16,
    pub(super) work_ms: u64,
    pub(super) style: Style,
}

/// How a worker completes a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Style {
    /// It sends the output and the ack without waiting for anything.
    Pipelines,
    /// It waits for the output's confirm, and then until its ack is on disk.
    Confirms,
    /// It commits both in one transaction.
    Commits,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Operation {
    /// Changes settings of the job queue, such as `paused`.
    Change(String),
    /// Sets the queue's policy, or deletes it if the settings are empty.
    Policy(String),
    Purge,
    /// Cancels the job that was confirmed this many jobs before the latest.
    Cancel(usize),
}

impl Script {
    pub(crate) fn draw(draw: &mut Draw) -> Self {
        let [own, for_dead, for_output] = [(); 3].map(|()| {
            let shard = draw.shard();
            draw.prefix(shard)
        });
        let (queue, mut settings) = (format!("{own}/jobs"), settings(draw));
        let dead = if draw.uses(Feature::DeadLetters, 50) {
            format!("{for_dead}/dead")
        } else {
            format!("{queue}/dead")
        };
        if draw.has(Feature::DeadLetters) || draw.has(Feature::Retries) {
            settings.push(format!("max_attempts:{ATTEMPTS}"));
        }
        if !dead.starts_with(&queue) {
            settings.push(format!("dead_letter:queue:{dead}"));
        }
        let prefix = if draw.uses(Feature::Transactions, 70) { own } else { for_output };
        let (mut output, mut output_settings) = (format!("{prefix}/output"), Vec::new());
        if draw.has(Feature::Results) {
            output = format!("{queue}/results");
            output_settings = vec!["message_ttl:86400000 dead_letter:none".to_owned()];
        } else if draw.has(Feature::Limits) || draw.fault_kinds.contains(&FaultKind::FullQueue) {
            output_settings =
                vec![format!("max_length:2 overflow:{}", draw.pick(&["block", "block", "reject"]))];
        }
        Self {
            queue,
            settings,
            dead,
            output,
            output_settings,
            collector: draw.endpoint(),
            producers: (0..=draw.below(2)).map(|number| producer(draw, number)).collect(),
            workers: (0..=draw.below(3)).map(|_| worker(draw)).collect(),
            operator_server: draw.server(),
            operations: (0..draw.pick(&[0, 4, 12]))
                .map(|_| (draw.below(500), operation(draw)))
                .collect(),
        }
    }

    pub(crate) fn lists(&mut self) -> Vec<&mut dyn List> {
        let Self { settings, output_settings, producers, operations, .. } = self;
        let lists: [&mut dyn List; 3] = [operations, settings, output_settings];
        lists.into_iter().chain(producers.iter_mut().map(|it| &mut it.jobs as _)).collect()
    }

    /// Returns true if any setting, also a temporary one, contains a text.
    pub(super) fn ever_sets(&self, text: &str) -> bool {
        let changes = self.operations.iter().filter_map(|(_, operation)| match operation {
            Operation::Change(settings) | Operation::Policy(settings) => Some(settings),
            _ => None,
        });
        self.settings.iter().chain(changes).any(|it| it.contains(text))
    }

    pub(super) fn stores_results(&self) -> bool {
        self.output.ends_with("/results")
    }
}

fn limit(draw: &mut Draw) -> String {
    let overflow = draw.pick(&["block", "block", "reject", "drop-oldest"]);
    format!("max_length:{} overflow:{overflow}", draw.pick(&[2, 5, 20]))
}

fn settings(draw: &mut Draw) -> Vec<String> {
    let mut all = Vec::new();
    if draw.uses(Feature::Retries, 70) {
        let backoff = draw.pick(&["fixed", "exponential"]);
        all.push(format!("retry_delay:{} retry_backoff:{backoff}", draw.pick(&[20, 300])));
    }
    if draw.uses(Feature::Limits, 60) {
        all.push(limit(draw));
    }
    if draw.uses(Feature::Ttls, 30) {
        all.push(format!("message_ttl:{}", draw.pick(&[100, 2_000])));
    }
    if draw.has(Feature::Retention) {
        all.push("retain:86400000".to_owned());
    }
    if draw.uses(Feature::OrderingKeys, 20) {
        all.push("single_active:yes".to_owned());
    }
    all
}

fn producer(draw: &mut Draw, number: u64) -> Producer {
    let (endpoint, count) = (draw.endpoint(), draw.pick(&[10, 30, 60]));
    let job = |index| {
        let mut options = String::new();
        let mut add = |draw: &mut Draw, feature, percent, key: &str, values: &[u64]| {
            if draw.uses(feature, percent) {
                let _ = write!(options, " {key}:{}", draw.pick(values));
            }
        };
        add(draw, Feature::Ttls, 15, "ttl", &[1, 30, 1_500]);
        add(draw, Feature::Priorities, 40, "priority", &[1, 5, 9]);
        if endpoint.protocol == Protocol::Text {
            add(draw, Feature::Delays, 25, "delay", &[10, 400, 2_500]);
            add(draw, Feature::OrderingKeys, 60, "ordering", &[1, 2]);
        }
        let fate = match draw.below(20) {
            0 | 1 if draw.has(Feature::Retries) => Fate::FailsOnce,
            2 if draw.has(Feature::Retries) => Fate::HangsOnce,
            3 if draw.chance(50) => Fate::CrashesOnce,
            4 if draw.has(Feature::DeadLetters) => Fate::AlwaysFails,
            5 if draw.has(Feature::DeadLetters) => Fate::IsRejected,
            _ => Fate::Succeeds,
        };
        Job { name: format!("job{number}-{index}"), options, fate }
    };
    let jobs = (0..count).map(job).collect();
    Producer {
        endpoint,
        window: draw.pick(&[1, 1, 4, 10]),
        pause_ms: draw.pick(&[0, 20, 100]),
        jobs,
    }
}

fn worker(draw: &mut Draw) -> Worker {
    let commits = draw.uses(Feature::Transactions, 70) || draw.uses(Feature::Results, 70);
    let style = if commits {
        Style::Commits
    } else {
        draw.pick(&[Style::Pipelines, Style::Pipelines, Style::Confirms])
    };
    Worker {
        endpoint: draw.endpoint(),
        prefetch: draw.pick(&[1, 2, 5]),
        work_ms: draw.pick(&[0, 10, 80]),
        style,
    }
}

fn operation(draw: &mut Draw) -> Operation {
    match draw.below(10) {
        0..3 if draw.has(Feature::Policies) => Operation::Policy(match draw.below(5) {
            0 => String::new(),
            1 => format!("max_attempts:{ATTEMPTS} retry_delay:50"),
            2 if draw.has(Feature::Ttls) => "message_ttl:500".to_owned(),
            _ => limit(draw),
        }),
        3..6 if draw.has(Feature::Cancels) => Operation::Cancel(draw.index(4)),
        6 if draw.has(Feature::Limits) => Operation::Change(limit(draw)),
        7 if draw.chance(50) => Operation::Purge,
        _ => Operation::Change(format!("paused:{}", draw.pick(&["yes", "no", "no"]))),
    }
}
