//! The broker's metrics: one list for Prometheus and for OpenTelemetry.
//!
//! Labels are bounded: a queue has one sample a metric, and of more than [`QUEUES_MAX`] queues only
//! those with the most messages have samples of their own.

use courant::{Alarm, Broker, Name, QueueCounts};
use std::rc::Rc;

/// Queues that have samples of their own.
const QUEUES_MAX: usize = 10_000;

/// Names and values; shared by the metrics of a queue.
pub(crate) type Labels = Rc<[(&'static str, String)]>;

/// One metric at one moment.
pub(crate) struct Metric {
    pub(crate) name: String,
    pub(crate) help: String,
    /// So many of the values make one of the unit in its name; a power of ten.
    pub(crate) scale: u64,
    pub(crate) samples: Vec<(Labels, u64)>,
}

impl Metric {
    fn new(name: &str, help: &str, samples: impl IntoIterator<Item = (Labels, u64)>) -> Self {
        let samples = samples.into_iter().collect();
        Self { name: format!("courant_{name}"), help: help.to_owned(), scale: 1, samples }
    }

    fn single(name: &str, help: &str, value: u64) -> Self {
        Self::new(name, help, [(Labels::default(), value)])
    }

    /// Returns true if it only rises; all others are gauges.
    pub(crate) fn is_counter(&self) -> bool {
        self.name.ends_with("_total")
    }
}

/// Reads all metrics, with the queues of the namespaces for which `is_visible` returns true. This
/// is slow if there are many queues.
pub(crate) fn gather(broker: &Broker, is_visible: impl Fn(&str) -> bool) -> Vec<Metric> {
    let label = |name, value: &str| Labels::from([(name, value.to_owned())]);
    let version = label("version", env!("CARGO_PKG_VERSION"));
    let mut all = vec![Metric::new("build_info", "The version that runs.", [(version, 1)])];
    all.extend(broker.stats().explained().map(counter));
    let is_on = |alarm| u64::from(broker.alarms().any(|on| on == alarm));
    let alarms = Alarm::ALL.map(|alarm| (label("of", alarm.as_str()), is_on(alarm)));
    let (is_up, waiting) = (!broker.is_poisoned(), broker.outboxes_bytes() as u64);
    all.extend([
        Metric::new("alarm", "1 while publishing is held back for want of this.", alarms),
        Metric::single("up", "1 while the log can be written.", is_up.into()),
        Metric::single("outboxes_bytes", "Bytes that wait for clients that read slowly.", waiting),
    ]);
    if let Some(bytes) = courant::memory::resident_bytes() {
        all.push(Metric::single("resident_bytes", "Memory that the process takes.", bytes));
    }
    let mut visible = broker.all_queues();
    visible.retain(|(namespace, ..)| is_visible(namespace.as_str()));
    queues(&mut all, visible);
    all
}

/// One of the broker's own counters; times are seconds here.
fn counter((name, value, help): (&str, u64, &str)) -> Metric {
    // The unit is in the name.
    let help = help.trim().split(", in ").next().unwrap_or_default().trim_end_matches('.');
    let (name, scale) = if let Some(name) = name.strip_suffix("_us") {
        (format!("{name}_seconds_total"), 1_000_000)
    } else if name.ends_with("_since") {
        (format!("{name}_seconds"), 1_000)
    } else if name.ends_with("_bytes") {
        (name.to_owned(), 1)
    } else {
        (format!("{name}_total"), 1)
    };
    Metric { scale, ..Metric::single(&name, &format!("{help}."), value) }
}

/// Name, help and value of a gauge that each queue has.
type QueueGauge = (&'static str, &'static str, fn(&QueueCounts) -> u64);

const QUEUE_GAUGES: [QueueGauge; 4] = [
    ("queue_ready", "Messages that wait for a consumer.", |counts| counts.ready),
    ("queue_open", "Messages that are delivered and not settled.", |counts| counts.leased),
    ("queue_bytes", "Bytes of all messages of the queue.", |counts| counts.bytes),
    ("queue_subscriptions", "Consumers of the queue.", |counts| counts.subscriptions.into()),
];

fn queues(all: &mut Vec<Metric>, mut queues: Vec<(Name, Name, QueueCounts)>) {
    all.push(Metric::single("queues", "Queues.", queues.len() as u64));
    if queues.len() > QUEUES_MAX {
        queues
            .sort_unstable_by_key(|(_, _, counts)| std::cmp::Reverse(counts.ready + counts.leased));
        queues.truncate(QUEUES_MAX);
    }
    let queues = queues.iter().map(|(namespace, name, counts)| {
        (Labels::from([("namespace", namespace.to_string()), ("queue", name.to_string())]), counts)
    });
    let queues: Vec<_> = queues.collect();
    for (name, help, value) in QUEUE_GAUGES {
        let samples = queues.iter().map(|(labels, counts)| (Rc::clone(labels), value(counts)));
        all.push(Metric::new(name, help, samples));
    }
    let left = queues.iter().flat_map(|(labels, counts)| {
        counts.left.iter().map(|(cause, count)| {
            (labels.iter().cloned().chain([("cause", cause.as_str().to_owned())]).collect(), count)
        })
    });
    let help = "Messages that left otherwise than by being handled.";
    all.push(Metric::new("queue_left_total", help, left));
}
