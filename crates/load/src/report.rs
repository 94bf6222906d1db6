//! The report that `--json` and `--save` write and that `compare` reads.
//!
//! `docs/operations/bench.md` describes it. Fields are only ever added. If the meaning of a field
//! changes, [`FORMAT`] is incremented.

use serde::{Deserialize, Serialize};

use crate::figure::{Histogram, Spread, float};

/// The version of the document.
pub const FORMAT: u32 = 1;

/// One run of `courant bench`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// [`FORMAT`]
    pub format: u32,
    /// The version of the program that made it.
    pub version: String,
    /// When, in milliseconds since 1970.
    pub made_ms: u64,
    /// What to type to repeat it.
    pub command: String,
    /// Where the load ran.
    pub machine: Machine,
    /// What was measured.
    pub broker: Broker,
    /// Each load, in the order in which they are shown.
    pub loads: Vec<Measured>,
    /// What a reader has to know of the figures.
    pub remarks: Vec<String>,
    /// What went wrong: such runs have no figures.
    pub faults: Vec<String>,
    /// Whether somebody ended it before its time.
    pub is_interrupted: bool,
}

/// A machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The model of its processor.
    pub processor: String,
    /// How many cores this process may use.
    pub cores: usize,
    /// Its memory.
    pub memory_bytes: u64,
    /// Kernel and release.
    pub system: String,
    /// The load average of a minute, before and after.
    pub load_average: [f64; 2],
}

/// A broker under load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Broker {
    /// Where it listens.
    pub address: String,
    /// Whether it was started for this alone, from the same binary.
    pub is_own: bool,
    /// The file system of its data, if it is its own.
    pub data: Option<String>,
    /// `binary` or `text`.
    pub protocol: String,
    /// Whether the load spoke TLS.
    pub is_tls: bool,
}

/// The kinds of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Topics with live subscribers, at full speed.
    Live,
    /// The same at a steady rate.
    Latency,
    /// A transient queue.
    Queue,
    /// A durable queue, every message confirmed.
    Durable,
    /// Requests and replies.
    Request,
}

/// What is run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Connections that publish.
    pub publishers: usize,
    /// Connections that subscribe or consume.
    pub subscribers: usize,
    /// Bytes of a message.
    pub size_bytes: usize,
    /// Messages on their way, or unanswered; `null`: as many as 1 MiB holds.
    pub window: Option<u64>,
    /// Messages a second; `null`: as fast as it goes.
    pub rate: Option<u64>,
    /// Length of a round.
    pub seconds: f64,
}

/// A load and its rounds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    /// Unique in the report; what `compare` finds it by.
    pub name: String,
    /// What it is.
    pub kind: Kind,
    /// How it was run.
    pub settings: Settings,
    /// What came of it.
    pub rounds: Vec<Round>,
}

/// One round of one load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Round {
    /// Messages that arrived; copies count.
    pub messages: u64,
    /// How long it took until all was there and acknowledged.
    pub seconds: f64,
    /// Messages that arrived a second.
    pub per_second: f64,
    /// Messages confirmed a second, where they are.
    pub confirmed_per_second: Option<f64>,
    /// Processor time of the broker for a message, in microseconds.
    pub broker_cpu_us: Option<f64>,
    /// The same of the load.
    pub load_cpu_us: f64,
    /// Resident memory of the broker after the round.
    pub broker_memory_bytes: Option<u64>,
    /// How long messages took, or answers to them.
    pub latency_us: Option<Latency>,
    /// How late the load itself sent, where there is a rate.
    pub late_us: Option<Latency>,
}

/// Percentiles of a histogram, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Latency {
    pub min: f64,
    pub mean: f64,
    pub p50: f64,
    pub p75: f64,
    pub p90: f64,
    pub p95: f64,
    pub p99: f64,
    #[serde(rename = "p99.9")]
    pub p99_9: f64,
    #[serde(rename = "p99.99")]
    pub p99_99: f64,
    #[serde(rename = "p99.999")]
    pub p99_999: f64,
    pub max: f64,
    /// How many were recorded.
    pub count: u64,
}

impl Latency {
    /// Of nanoseconds; nothing if none were recorded.
    pub(crate) fn of(ns: &Histogram) -> Option<Latency> {
        let at = |quantile: f64| float(ns.value_at_quantile(quantile)) / 1e3;
        (!ns.is_empty()).then(|| Latency {
            min: float(ns.min()) / 1e3,
            mean: ns.mean() / 1e3,
            p50: at(0.5),
            p75: at(0.75),
            p90: at(0.9),
            p95: at(0.95),
            p99: at(0.99),
            p99_9: at(0.999),
            p99_99: at(0.9999),
            p99_999: at(0.99999),
            max: float(ns.max()) / 1e3,
            count: ns.len(),
        })
    }
}

impl Measured {
    /// The median and the range of a figure.
    pub fn spread(&self, figure: impl Fn(&Round) -> Option<f64>) -> Option<Spread> {
        Spread::of(self.rounds.iter().filter_map(figure))
    }

    /// What its latency is: from when until when.
    #[must_use]
    pub fn latency_of(&self) -> &'static str {
        match (self.kind, self.settings.rate) {
            (Kind::Live | Kind::Latency, _) => "due → received",
            (Kind::Queue | Kind::Durable, Some(_)) => "due → confirmed",
            (Kind::Queue | Kind::Durable, None) => "sent → confirmed, closed loop",
            (Kind::Request, Some(_)) => "due → reply",
            (Kind::Request, None) => "sent → reply, closed loop",
        }
    }
}
