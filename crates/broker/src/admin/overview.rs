//! A summary of the broker's state, and a searchable, sortable list of its queues.
//!
//! The data comes from the latest sample ([`crate::jobs::sample`]) and is limited to what the
//! session may inspect.

use crate::admin::explain::Finding;
use crate::clock::{EngineTime, Now};
use crate::error::TOPOLOGY_FULL;
use crate::jobs::history::Point;
use crate::jobs::sample::{self, Rates, Row, Sample};
use crate::session::Session;
use crate::session::local::ShardSession;
use crate::shard::Shard;
use crate::stats::Stats;
use crate::stats::alarm::Alarm;
use courant_engine::collections::OrderBy as _;
use courant_engine::{Denial, LastDenial};
use courant_engine::{Name, NamespaceId, Operation, Operations, Principal, QueueCounts, Refusal};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most stuck queues that an overview lists.
pub(crate) const STUCK_MAX: usize = 10;

const LOG_FAILED: &str = "the write-ahead log has failed: check the server's log for the cause, \
                          then restart the server";
const DATABASE_UNAVAILABLE: &str =
    "the database is unavailable, so publishers wait: check the server's log for the cause";
/// Release 0.4.0 has one text for all memory alarms.
const MEMORY_LOW: &str = "memory is low: consume messages, or raise limits.memory_max_bytes";
const DISK_LOW: &str = "the disk is nearly full: consume messages, or free some space";
const SHUTTING_DOWN: &str = "the broker is shutting down";
const CLOCK_SET_BACK: &str =
    "schedules are waiting because the clock was set back: see `courant schedule ls`";
/// The problems in the overview that do not fail a health check.
pub const NOTICES: [&str; 3] = [CLOCK_SET_BACK, crate::push::DRILL, TOPOLOGY_FULL];
/// The problems that a shard can have, in addition to those of [`crate::memory::parts`].
pub(crate) const PROBLEMS: [&str; 8] = [
    LOG_FAILED,
    DATABASE_UNAVAILABLE,
    MEMORY_LOW,
    DISK_LOW,
    SHUTTING_DOWN,
    CLOCK_SET_BACK,
    crate::push::DRILL,
    TOPOLOGY_FULL,
];

/// The disk usage of the data directory's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Volume {
    /// The size of the write-ahead log, in bytes.
    pub log_bytes: u64,
    /// The free space in bytes, or 0 if it is unknown.
    pub free_bytes: u64,
    /// The usable capacity of the volume, in bytes.
    pub capacity_bytes: u64,
}

/// The broker's memory usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Memory {
    /// The memory in use, in bytes.
    pub used_bytes: u64,
    /// The usage above which publishers are blocked, in bytes.
    pub max_bytes: u64,
}

/// A queue that makes no progress, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stuck {
    /// The queue's name.
    pub queue: String,
    /// The reason why the queue is stuck.
    pub finding: Finding,
}

/// A summary of the broker's state. Queue figures cover only the queues that the session may
/// inspect.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Overview {
    /// The broker's start time, in milliseconds since 1970.
    pub started_ms: u64,
    /// The broker's current time, in milliseconds since 1970.
    pub now_ms: u64,
    /// The current problems, each with a suggested fix.
    #[serde(skip)]
    pub problems: Vec<&'static str>,
    /// The number of queues.
    pub queues: u64,
    /// The number of connections, or `None` without the inspect permission for the whole namespace.
    pub connections: Option<u64>,
    /// The number of queue consumers.
    pub consumers: u64,
    /// The number of ready messages, without stored results.
    pub ready: u64,
    /// The number of delayed messages.
    pub delayed: u64,
    /// The number of unacked messages.
    pub open: u64,
    /// The total size of all messages, in bytes.
    pub bytes: u64,
    /// The queue with the oldest ready message, and that message's arrival time. Dead-letter queues
    /// are excluded.
    pub oldest: Option<(String, u64)>,
    /// The rates of the whole broker if the session may inspect the whole namespace, and otherwise
    /// those of the visible queues.
    pub rates: Rates,
    /// The number of messages in dead-letter queues.
    pub dead_letters: u64,
    /// The disk usage, or `None` without the inspect permission for the whole namespace.
    pub disk: Option<Volume>,
    /// The memory usage, or `None` without the inspect permission for the whole namespace.
    pub memory: Option<Memory>,
    /// The most urgent stuck queues.
    pub stuck: Vec<Stuck>,
}

/// The sort key for a list of queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum SortBy {
    /// The queue's name.
    #[default]
    Name,
    /// The number of ready messages.
    Ready,
    /// The number of unacked messages.
    Open,
    /// The total size of the messages.
    Bytes,
    /// The age of the oldest ready message.
    Oldest,
    /// The publish rate.
    Published,
    /// The delivery rate.
    Delivered,
}

impl SortBy {
    /// All sort keys with their names.
    pub const ALL: [(&'static str, Self); 7] = [
        ("name", Self::Name),
        ("ready", Self::Ready),
        ("open", Self::Open),
        ("bytes", Self::Bytes),
        ("oldest", Self::Oldest),
        ("published", Self::Published),
        ("delivered", Self::Delivered),
    ];

    /// Returns the number by which a queue is sorted.
    pub(crate) fn rank(self, counts: &QueueCounts, rates: &Rates, oldest_ms: Option<u64>) -> u64 {
        match self {
            Self::Name => 0,
            Self::Ready => counts.ready,
            Self::Open => counts.leased,
            Self::Bytes => counts.bytes,
            // The longest wait ranks highest.
            Self::Oldest => oldest_ms.map_or(0, |since_ms| u64::MAX - since_ms),
            // Floats that are not negative are in the order of their bits.
            Self::Published => rates.published.to_bits(),
            Self::Delivered => rates.delivered.to_bits(),
        }
    }
}

/// A query for queues.
#[derive(Debug, Clone, Copy, Default)]
pub struct Find<'a> {
    /// The text that the queue's name must contain, ignoring case.
    pub search: &'a str,
    /// The sort key.
    pub sort: SortBy,
    /// Whether to sort in descending order.
    pub descending: bool,
    /// The number of matches to skip.
    pub skip: usize,
    /// The maximum number of queues to return.
    pub count: usize,
}

/// The state of a queue in the latest sample.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundQueue {
    /// The queue's name.
    pub name: Name,
    /// The queue's counts.
    pub counts: QueueCounts,
    /// The queue's message rates.
    pub rates: Rates,
    /// The arrival time of the oldest ready message, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
}

impl FoundQueue {
    fn new(row: &Row, now: Now) -> Self {
        let (name, counts) = (row.queue.name.clone(), row.queue.counts);
        Self { name, counts, rates: row.rates, oldest_ms: row.since.map(|it| now.to_wall(it).0) }
    }
}

impl Shard {
    /// Returns the current problems, each with a suggested fix.
    pub(crate) fn problems(&self) -> Vec<&'static str> {
        let mut problems = Vec::new();
        if self.is_poisoned.load(Ordering::Acquire) {
            problems.push(LOG_FAILED);
        } else if self.store.problem().is_some() {
            problems.push(DATABASE_UNAVAILABLE);
        } else {
            problems.extend(self.progress_problem());
        }
        problems.extend(self.components.all().iter().find_map(|it| it.problem()));
        let on = self.alarms.on();
        for alarm in Alarm::ALL.into_iter().filter(|alarm| on.has(*alarm)) {
            problems.push(match alarm {
                Alarm::Memory => self.memory_problem(),
                Alarm::Disk => DISK_LOW,
            });
        }
        let state = self.lock();
        if state.is_closing || state.engine.is_draining() {
            problems.push(SHUTTING_DOWN);
        }
        problems
    }
}

/// The latest sample of the queues, filtered by a user's inspect permission.
#[derive(Debug)]
pub struct View {
    principal: Arc<Principal>,
    namespace: NamespaceId,
    namespace_name: Name,
    sample: Arc<Sample>,
    last_denial: LastDenial,
    now: Now,
}

impl View {
    fn sees(&self, name: &str) -> bool {
        self.principal.may(Operation::Inspect, &self.namespace_name, name)
    }

    /// Returns true if a queue is in this view's namespace and may be inspected.
    pub(crate) fn sees_in(&self, namespace: &str, name: &str) -> bool {
        self.namespace_name.as_str() == namespace && self.sees(name)
    }

    /// Returns the queues that hold dead letters of other queues.
    pub(crate) fn dead_letter_queues(&self) -> Vec<String> {
        let dead = self.rows().filter(|row| row.is_dead && row.queue.counts.bytes > 0);
        dead.map(|row| row.queue.name.to_string()).collect()
    }

    pub(super) fn may_publish(&self, name: &str) -> bool {
        self.principal.may(Operation::Publish, &self.namespace_name, name)
    }

    pub(super) fn sees_all(&self) -> bool {
        self.principal.may_with_all(Operation::Inspect, self.namespace_name.as_str())
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.sample.of(self.namespace).iter().filter(|row| self.sees(row.queue.name.as_str()))
    }

    /// Returns the sampled MQTT sessions that the user may inspect.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &Row> {
        let own = self.sample.sessions.iter().filter(|row| row.queue.namespace == self.namespace);
        own.filter(|row| self.sees(row.queue.name.as_str()))
    }

    /// Returns each other namespace in which the user can see stuck queues, and their number.
    pub(super) fn stuck_elsewhere(
        &self,
        name_of: impl Fn(NamespaceId) -> Option<Name>,
    ) -> Vec<(String, u64)> {
        let count = |rows: &[Row]| {
            let id = Some(rows.first()?.queue.namespace).filter(|id| *id != self.namespace)?;
            let mut stuck = rows.iter().filter(|row| row.urgency().is_some()).peekable();
            let namespace = stuck.peek().and_then(|_| name_of(id))?;
            let sees = |row: &&Row| {
                self.principal.may(Operation::Inspect, &namespace, row.queue.name.as_str())
            };
            let count = stuck.filter(sees).count() as u64;
            (count > 0).then(|| (namespace.to_string(), count))
        };
        let by_namespace = self.sample.rows.chunk_by(|a, b| a.queue.namespace == b.queue.namespace);
        by_namespace.filter_map(count).collect()
    }

    /// Returns the operations that the user may perform on the resource `name`.
    pub fn operations(&self, name: &str) -> Operations {
        let may = |of: &Operation| self.principal.may(*of, &self.namespace_name, name);
        Operation::ALL.into_iter().filter(may).fold(Operations::NONE, Operations::with)
    }

    /// Checks that the user may inspect everything in all namespaces.
    pub fn allow_everywhere(&self) -> Result<(), Refusal> {
        self.allow_everywhere_to(Operation::Inspect)
    }

    pub(crate) fn allow_everywhere_to(&self, operation: Operation) -> Result<(), Refusal> {
        if self.principal.may_everywhere(operation) {
            return Ok(());
        }
        let denial = Denial { operation, kind: "everywhere", name: None, is_reported: false };
        self.last_denial.set(denial);
        Err(Refusal::NotAllowed)
    }

    /// Returns the operations that the user may perform on at least one name in the namespace.
    pub fn operations_on_any(&self) -> Operations {
        self.principal.may_with_any(self.namespace_name.as_str())
    }

    pub(crate) fn urgency(&self, name: &str) -> u64 {
        self.sample.find(self.namespace, name).and_then(Row::urgency).unwrap_or(0)
    }

    /// Returns a queue, or `None` if it is not visible or was created after the latest sample.
    pub fn queue(&self, name: &str) -> Option<FoundQueue> {
        let row = self.sample.find(self.namespace, name).filter(|_| self.sees(name));
        row.map(|row| FoundQueue::new(row, self.now))
    }

    /// Returns the numbers of messages that a queue has received, delivered and had acknowledged
    /// since the broker started, and its current rates. Returns `None` for a queue that is newer
    /// than the sample.
    pub fn activity(&self, name: &str) -> Option<([u64; 3], Rates)> {
        let row = self.sample.find(self.namespace, name).filter(|_| self.sees(name))?;
        let totals = row.queue.totals;
        Some(([totals.published, totals.delivered, totals.acked], row.rates))
    }

    /// Returns the requested page of matching queues, and the total number of matches.
    pub fn find(&self, find: &Find<'_>) -> (Vec<FoundQueue>, usize) {
        let search = find.search.to_lowercase();
        let fits = |row: &&Row| {
            search.is_empty() || row.queue.name.as_str().to_lowercase().contains(&search)
        };
        let mut rows: Vec<_> = self.rows().filter(fits).collect();
        let number =
            |row: &Row| find.sort.rank(&row.queue.counts, &row.rates, row.since.map(|it| it.0));
        // They come in order of their names, and what is alike stays so.
        match (find.sort, find.descending) {
            (SortBy::Name, true) => rows.reverse(),
            (SortBy::Name, false) => {}
            (_, true) => rows.order_by_key(|row| Reverse(number(row))),
            (_, false) => rows.order_by_key(|row| number(row)),
        }
        let total = rows.len();
        let page = rows.into_iter().skip(find.skip).take(find.count);
        (page.map(|row| FoundQueue::new(row, self.now)).collect(), total)
    }
}

/// The history of the broker or a queue over the last hour.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The interval between points, in milliseconds.
    pub step_ms: u64,
    /// The time of the last point in milliseconds since 1970, or 0 if there is none.
    pub end_ms: u64,
    /// The points, oldest first. `None` marks a time for which there is no data.
    pub points: Vec<Option<Point>>,
}

impl History {
    fn new(step: Duration, (points, end): (Vec<Point>, EngineTime), max: usize, now: Now) -> Self {
        let end_ms = now.to_wall(end).0;
        let missing = std::iter::repeat_n(None, max.saturating_sub(points.len()));
        let points = missing.chain(points.into_iter().map(Some)).collect();
        Self { step_ms: u64::try_from(step.as_millis()).unwrap_or(u64::MAX), end_ms, points }
    }
}

impl Overview {
    fn add(&mut self, row: &Row, now: Now) {
        let QueueCounts { ready, delayed, leased, bytes, subscriptions, .. } = row.queue.counts;
        self.queues += 1;
        self.ready += row.queue.ready_work();
        self.delayed += delayed;
        self.open += leased;
        self.bytes += bytes;
        self.consumers += u64::from(subscriptions);
        if row.queue.role.contents().is_backlog() {
            self.rates += row.rates;
        }
        if row.is_dead {
            self.dead_letters += ready + delayed + leased;
        } else if let Some(since_ms) = row.since.map(|it| now.to_wall(it).0)
            && self.oldest.as_ref().is_none_or(|(_, oldest_ms)| since_ms < *oldest_ms)
        {
            self.oldest = Some((row.queue.name.to_string(), since_ms));
        }
    }
}

impl Session {
    /// Returns a view of the latest sample.
    pub fn view(&self) -> Result<View, Refusal> {
        self.local().view()
    }

    /// Returns the broker's history for the last hour. Requires the inspect permission for the
    /// whole namespace.
    pub fn history(&self) -> Result<History, Refusal> {
        self.local().history()
    }

    /// Returns a queue's history for the last hour.
    pub fn history_of(&self, queue: &str) -> Result<History, Refusal> {
        self.local().history_of(queue)
    }

    /// Returns a summary of the broker's state. Its rates and stuck queues can be 10 seconds old.
    /// It covers the session's own shard. [`Self::merged_overview`] covers all of them.
    pub async fn overview(&mut self) -> Result<Overview, Refusal> {
        self.local_mut().overview().await
    }
}

impl ShardSession {
    /// Returns a view of the latest sample.
    pub(crate) fn view(&self) -> Result<View, Refusal> {
        let who = self.shard.lock().engine.principal_of(self.id);
        let (principal, namespace, namespace_name) = who.ok_or(Refusal::Closing)?;
        let sample = self.jobs.samples.last();
        let last_denial = self.reporter.last.clone();
        Ok(View { principal, namespace, namespace_name, sample, last_denial, now: self.now() })
    }

    /// Like [`Self::view`], but with current counts if there are few queues.
    pub(crate) fn current_view(&self) -> Result<View, Refusal> {
        let mut view = self.view()?;
        if let Some(current) = view.sample.with_current_counts(&self.shard) {
            view.sample = current.into();
        }
        Ok(view)
    }

    /// Returns the broker's history for the last hour.
    pub(crate) fn history(&self) -> Result<History, Refusal> {
        self.shard.lock().engine.allow_all(self.id, Operation::Inspect)?;
        Ok(History::new(sample::PAUSE, self.jobs.samples.history(), sample::POINTS, self.now()))
    }

    /// Returns a queue's history for the last hour.
    pub(crate) fn history_of(&self, queue: &str) -> Result<History, Refusal> {
        let id = self.shard.lock().engine.queue_of(self.id, Operation::Inspect, queue)?;
        let view = self.view()?;
        let points = self.jobs.samples.history_of(id, view.sample.find(view.namespace, queue));
        Ok(History::new(sample::STEP_OF_QUEUE, points, sample::POINTS_OF_QUEUE, view.now))
    }

    /// Returns a summary of the broker's state.
    pub(crate) async fn overview(&mut self) -> Result<Overview, Refusal> {
        let view = self.view()?;
        let mut overview = Overview {
            started_ms: view.now.to_wall(self.jobs.samples.started()).0,
            now_ms: view.now.wall().0,
            problems: self.shard.problems(),
            ..Overview::default()
        };
        for row in self.current_view()?.rows() {
            overview.add(row, view.now);
        }
        if view.sees_all() {
            let shard = &self.shard;
            let space = shard.store.space();
            overview.rates = view.sample.rates;
            overview.connections = Some(shard.lock().engine.connections(view.namespace) as u64);
            overview.disk = Some(Volume {
                log_bytes: shard.store.usage().disk_bytes,
                free_bytes: space.map_or(0, |space| space.available),
                capacity_bytes: space.map_or(0, |space| space.used + space.available),
            });
            overview.memory = Some(Memory {
                used_bytes: Stats::get(&shard.stats.memory_bytes),
                max_bytes: shard.alarms.memory_max_bytes(),
            });
        }
        // These do not fail the readiness check, so they are not among the shard's problems.
        let waits = self.shard.has_waiting_schedules.load(Ordering::Relaxed);
        overview.problems.extend(waits.then_some(CLOCK_SET_BACK));
        overview.problems.extend(self.shard.pushes.drill.get());
        let is_full = self.shard.memory.is_topology_full.load(Ordering::Relaxed);
        overview.problems.extend(is_full.then_some(TOPOLOGY_FULL));
        overview.stuck = self.stuck(&view).await;
        Ok(overview)
    }

    /// Returns the troubles of the most urgent queues, unless they have recovered by now.
    async fn stuck(&mut self, view: &View) -> Vec<Stuck> {
        let rows = view.rows().filter_map(|row| Some((Reverse(row.urgency()?), &row.queue.name)));
        let (mut rows, mut stuck) = (rows.collect::<Vec<_>>(), Vec::new());
        rows.sort_unstable();
        for (_, name) in rows.into_iter().take(STUCK_MAX) {
            let all = self.explain_troubles(name.as_str()).await.unwrap_or_default().into_iter();
            let all =
                all.reduce(|it, next| Finding::new(it.sentence + " " + &next.sentence, it.command));
            stuck.extend(all.map(|finding| Stuck { queue: name.to_string(), finding }));
        }
        stuck
    }
}
