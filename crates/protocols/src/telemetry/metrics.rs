//! The broker's metrics, in one list for both Prometheus and OpenTelemetry.
//!
//! Label cardinality is limited. Each queue has one sample per metric, and if there are more than
//! [`QUEUES_MAX`] queues, only those with the most messages get their own samples.
//!
//! In a cluster with several shards, a node reports the shards that it leads. Their samples have a
//! `shard` label, except those that describe the process.

use courant::OrderBy as _;
use courant::access::{KeyStatus, LoginStatus};
use courant::cluster::{ClusterStatus, NodeRole, NodeStatus};
use courant::queue_role::QueueRole;
use courant::{Alarm, Broker, Histogram, QueueMetrics, Reading};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The most queues that get their own samples.
const QUEUES_MAX: usize = 10_000;

/// The protocols whose connections are reported even if there are none.
const PROTOCOLS: [&str; 6] = ["amqp", "binary", "grpc", "http", "mqtt", "text"];

/// The metrics that all shards of a node have in common.
const OF_PROCESS: [&str; 11] = [
    "courant_audit_failures_total",
    "courant_build_info",
    "courant_cpu_seconds_total",
    "courant_disk_free_bytes",
    "courant_jwt_key_age_seconds",
    "courant_jwt_key_fetch_failures_total",
    "courant_jwt_keys",
    "courant_login_failures_total",
    "courant_memory_bytes",
    "courant_resident_bytes",
    "courant_tls_certificate_expiry_timestamp_seconds",
];

const BUILD_INFO: &str = "Always 1. The label is the version of Courant.";

/// Label names and values. All metrics of a queue share one list.
pub(crate) type Labels = Rc<[(&'static str, String)]>;

/// One metric at one moment.
pub(crate) struct Metric {
    pub(crate) name: String,
    pub(crate) help: String,
    /// The power of ten by which values are divided to get the unit in the metric's name.
    pub(crate) scale: u64,
    pub(crate) samples: Vec<(Labels, u64)>,
    /// A histogram has these instead of samples.
    pub(crate) histograms: Vec<(Labels, Histogram)>,
}

impl Metric {
    pub(crate) fn new(
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels, u64)>,
    ) -> Self {
        let samples = samples.into_iter().collect();
        Self {
            name: format!("courant_{name}"),
            help: help.to_owned(),
            scale: 1,
            samples,
            histograms: Vec::new(),
        }
    }

    pub(crate) fn single(name: &str, help: &str, value: u64) -> Self {
        Self::new(name, help, [(Labels::default(), value)])
    }

    fn histogram(name: &str, help: &str, histogram: Histogram) -> Self {
        let histograms = vec![(Labels::default(), histogram)];
        Self { scale: 1_000_000, histograms, ..Self::new(name, help, []) }
    }

    /// Returns true if the metric describes the process and not a shard.
    pub(crate) fn is_of_process(&self) -> bool {
        OF_PROCESS.contains(&self.name.as_str())
    }

    fn add_label(&mut self, name: &'static str, value: &str) {
        let samples = self.samples.iter_mut().map(|(labels, _)| labels);
        for labels in samples.chain(self.histograms.iter_mut().map(|(labels, _)| labels)) {
            *labels = labels.iter().cloned().chain([(name, value.to_owned())]).collect();
        }
    }

    /// Returns true for a counter, and false for a gauge or a histogram.
    pub(crate) fn is_counter(&self) -> bool {
        self.name.ends_with("_total")
    }
}

/// Returns the metrics that every node of a cluster has.
pub(crate) fn of_cluster(status: &ClusterStatus) -> Vec<Metric> {
    let members = || status.nodes.iter().filter(|node| node.role != NodeRole::Peer);
    let per_node = |name: &str, help: &str, value: fn(&NodeStatus) -> Option<u64>| {
        // A node and its replacement have the same address. The one that is online wins.
        let mut nodes: Vec<_> = members().collect();
        nodes.order_by_key(|node| (&node.address, !node.online));
        nodes.dedup_by_key(|node| &node.address);
        let sample = |node: &NodeStatus| Some((label("node", &node.address), value(node)?));
        Metric::new(name, help, nodes.into_iter().filter_map(sample))
    };
    let (has_leader, online) = (status.leader.is_some(), members().filter(|it| it.online).count());
    let is_leader = has_leader && status.leader == status.node;
    let skew = per_node(
        "cluster_node_clock_skew_seconds",
        "The difference between a node's clock and this one's.",
        |node| node.clock_skew_ms.map(i64::unsigned_abs),
    );
    vec![
        Metric::single("cluster_leader", "1 if this node is the leader.", is_leader.into()),
        Metric::single("cluster_has_leader", "1 if this node reaches a leader.", has_leader.into()),
        Metric::single("cluster_members", "The number of members.", members().count() as u64),
        Metric::single("cluster_members_online", "The members that respond.", online as u64),
        Metric::single("cluster_term", "The current Raft term.", status.term),
        Metric::single("cluster_leader_changes_total", "Leader changes.", status.leader_changes),
        Metric::single("cluster_repairs_total", "Repairs from other nodes.", status.repairs),
        per_node("cluster_node_online", "1 if a node responds.", |it| Some(it.online.into())),
        per_node("cluster_node_lag_entries", "The Raft entries that a node lacks.", |it| it.lag),
        Metric { scale: 1_000, ..skew },
        per_node("cluster_node_disk_low", "1 if a node's disk is nearly full.", |it| {
            Some(it.disk_low.into())
        }),
        per_node("cluster_node_users_differ", "1 if a node has other users.", |it| {
            Some(it.users_differ.into())
        }),
    ]
}

/// Reads all metrics of a node's brokers, with the queues of the namespaces for which `is_visible`
/// returns true. This is slow if there are many queues.
pub(crate) fn gather(brokers: &[Broker], is_visible: impl Fn(&str) -> bool) -> Vec<Metric> {
    let mut all = Vec::<Metric>::new();
    let queues_max = QUEUES_MAX / brokers.len().max(1);
    for broker in brokers {
        let shard = broker.partition().map(|(shard, _)| shard.to_string());
        for mut metric in of_broker(broker, &is_visible, queues_max) {
            if let Some(shard) = shard.as_ref().filter(|_| !metric.is_of_process()) {
                metric.add_label("shard", shard);
            }
            match all.iter_mut().find(|known| known.name == metric.name) {
                None => all.push(metric),
                Some(known) if known.is_of_process() => {}
                Some(known) => {
                    known.samples.append(&mut metric.samples);
                    known.histograms.append(&mut metric.histograms);
                }
            }
        }
    }
    all.extend(brokers.iter().take(1).flat_map(|it| of_logins(&it.login_status())));
    all
}

/// Returns the metrics of logins, which a node has even if it leads no shard.
pub(crate) fn of_logins(status: &LoginStatus) -> Vec<Metric> {
    let per_issuer = |name: &str, help: &str, value: fn(&KeyStatus) -> u64| {
        let samples = status.issuers.iter().map(|it| (label("issuer", &it.issuer), value(it)));
        Metric::new(name, help, samples)
    };
    let failures = status.failures.iter().map(|(it, count)| (label("reason", it.as_str()), *count));
    let age =
        per_issuer("jwt_key_age_seconds", "Time since the keys were fetched.", |it| it.age_ms);
    vec![
        Metric::new("login_failures_total", "Logins with credentials that failed.", failures),
        per_issuer("jwt_keys", "Usable signing keys of an issuer.", |it| it.keys),
        Metric { scale: 1_000, ..age },
        per_issuer("jwt_key_fetch_failures_total", "Failed fetches of keys.", |it| it.failures),
    ]
}

fn label(name: &'static str, value: &str) -> Labels {
    Labels::from([(name, value.to_owned())])
}

fn of_broker(broker: &Broker, is_visible: &dyn Fn(&str) -> bool, queues_max: usize) -> Vec<Metric> {
    let (version, stats) = (label("version", env!("CARGO_PKG_VERSION")), broker.stats());
    let mut all = vec![Metric::new("build_info", BUILD_INFO, [(version, 1)])];
    all.extend(stats.explained().map(counter));
    let is_on = |alarm| u64::from(broker.alarms().any(|on| on == alarm));
    let alarms = Alarm::ALL.map(|alarm| (label("of", alarm.as_str()), is_on(alarm)));
    let alarms = alarms
        .into_iter()
        .chain([(label("of", "transient"), u64::from(stats.transient_alarm_since > 0))]);
    let (is_up, waiting) = (!broker.is_poisoned(), broker.outboxes_bytes() as u64);
    all.extend([
        Metric::new(
            "alarm",
            "1 while the alarm for this resource blocks publishers, otherwise 0.",
            alarms,
        ),
        Metric::single("up", "1 while the write-ahead log is writable, otherwise 0.", is_up.into()),
        Metric::single("outboxes_bytes", "Bytes buffered for slow clients.", waiting),
        Metric::single(
            "audit_failures_total",
            "Audit entries that could not be written to the file.",
            courant::audit::failures(),
        ),
    ]);
    if let Some(bytes) = courant::memory::resident_bytes() {
        all.push(Metric::single("resident_bytes", "Resident memory of the process.", bytes));
    }
    if let Some(expires_s) = broker.certificate_expiry() {
        all.push(Metric::single(
            "tls_certificate_expiry_timestamp_seconds",
            "Unix time at which the TLS certificate chain expires.",
            expires_s,
        ));
    }
    let mut metrics = broker.metrics();
    for protocol in PROTOCOLS {
        metrics.connections.entry(protocol).or_default();
    }
    let connections = metrics.connections.iter().map(|(it, count)| (label("protocol", it), *count));
    let denials = metrics.denials.iter().map(|((protocol, permission), count)| {
        let labels = [("protocol", *protocol), ("permission", *permission)];
        (Labels::from(labels.map(|(name, value)| (name, value.to_owned()))), *count)
    });
    let drops = metrics.drops.iter().map(|(reason, count)| (label("reason", reason), *count));
    let memory = metrics.memory.iter().map(|(part, bytes)| (label("part", part), *bytes));
    all.extend([
        Metric::new("memory_part_bytes", "Estimated memory of each part of the broker.", memory),
        Metric::new(
            "connections",
            "Client connections. For HTTP, these are WebSockets and event streams.",
            connections,
        ),
        Metric::new("denials_total", "Requests and messages that were denied.", denials),
        Metric::new("dropped_messages_total", "Messages that were dropped.", drops),
        Metric::histogram(
            "confirm_latency_seconds",
            "Time from accepting a durable message until it is on disk.",
            metrics.confirm_latency,
        ),
        Metric::histogram(
            "time_in_queue_seconds",
            "Time from accepting a message until a queue delivers it.",
            metrics.time_in_queue,
        ),
    ]);
    metrics.queues.retain(|queue| is_visible(queue.namespace.as_str()));
    queues(&mut all, metrics.queues, queues_max);
    all.extend(of_components(broker, is_visible));
    all
}

/// Returns the metrics of push subscriptions and of the components beside the broker.
fn of_components(broker: &Broker, is_visible: &dyn Fn(&str) -> bool) -> Vec<Metric> {
    let components = broker.components().all();
    let visible = components.iter().filter(|it| is_visible(it.namespace()));
    let pushes = broker.push_readings(is_visible);
    let readings = pushes.into_iter().chain(visible.flat_map(|it| it.readings()));
    // Groups the samples of components by metric.
    let mut all = BTreeMap::new();
    for Reading { name, help, labels, value, .. } in readings {
        let scale = if name.ends_with("_seconds") { 1000 } else { 1 };
        let metric =
            all.entry(name).or_insert_with(|| Metric { scale, ..Metric::new(name, help, []) });
        metric.samples.push((labels.into(), value));
    }
    all.into_values().collect()
}

/// Converts one of the broker's counters to a metric. Times become seconds.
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

/// The name, help text and value of a metric that each queue has.
type PerQueue = (&'static str, &'static str, fn(&QueueMetrics) -> u64);

const PER_QUEUE: [PerQueue; 10] = [
    ("queue_ready", "Messages that are ready for delivery.", |it| {
        if it.role.contents().is_backlog() { it.counts.ready } else { 0 }
    }),
    ("queue_open", "Messages that are delivered but unacked.", |it| it.counts.leased),
    ("queue_bytes", "Bytes of all messages in the queue.", |it| it.counts.bytes),
    ("queue_subscriptions", "Subscriptions to the queue.", |it| it.counts.subscriptions.into()),
    (
        "queue_consumers",
        "Subscriptions to the queue, or 1 if it was only polled in the last minute.",
        |it| it.consumers,
    ),
    ("queue_published_total", "Messages that entered the queue.", |it| it.published),
    ("queue_delivered_total", "Deliveries, including redeliveries.", |it| it.delivered),
    ("queue_acked_total", "Messages that were acknowledged.", |it| it.acked),
    ("queue_failed_total", "Failed attempts, including rejects.", |it| it.failed),
    ("queue_oldest_message_age_seconds", "Age of the oldest ready message.", |it| it.oldest_age_ms),
];

fn queues(all: &mut Vec<Metric>, mut queues: Vec<QueueMetrics>, queues_max: usize) {
    all.push(Metric::single("queues", "Number of queues.", queues.len() as u64));
    if queues.len() > queues_max {
        queues.order_by_key(|it| std::cmp::Reverse(it.counts.ready + it.counts.leased));
        queues.truncate(queues_max);
    }
    let labels = |it: &QueueMetrics| {
        Labels::from([("namespace", it.namespace.to_string()), ("queue", it.name.to_string())])
    };
    let queues: Vec<_> = queues.iter().map(|queue| (labels(queue), queue)).collect();
    for (name, help, value) in PER_QUEUE {
        let samples = queues.iter().map(|(labels, queue)| (Rc::clone(labels), value(queue)));
        let scale = if name.ends_with("_seconds") { 1000 } else { 1 };
        all.push(Metric { scale, ..Metric::new(name, help, samples) });
    }
    let results = queues.iter().filter(|(_, queue)| queue.role == QueueRole::Results);
    let results = results.map(|(labels, queue)| (Rc::clone(labels), queue.counts.ready));
    all.push(Metric::new("queue_results", "Stored results of jobs.", results));
    let with_cause = |labels: &Labels, cause: &str| -> Labels {
        labels.iter().cloned().chain([("cause", cause.to_owned())]).collect()
    };
    let stuck = queues
        .iter()
        .flat_map(|(labels, queue)| queue.stuck.iter().map(|cause| (with_cause(labels, cause), 1)));
    all.push(Metric::new("queue_stuck", "1 for each reason why the queue is stuck.", stuck));
    let left = queues.iter().flat_map(|(labels, queue)| {
        queue.counts.left.iter().map(|(cause, count)| (with_cause(labels, cause.as_str()), count))
    });
    all.push(Metric::new("queue_left_total", "Messages that left the queue without an ack.", left));
}
