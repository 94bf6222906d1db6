//! How the broker is doing at a glance, and its queues, searched and sorted: from the last round
//! ([`crate::jobs::sample`]), and only what the session may look at.

use crate::admin::explain::Finding;
use crate::alarm::Alarm;
use crate::jobs::history::Point;
use crate::jobs::sample::{self, Rates, Row, Sample};
use crate::session::Session;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Denial, LastDenial};
use courant_engine::{Name, NamespaceId, Operation, Operations, Principal, QueueCounts, Refusal};
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Queues that are said to be stuck.
const STUCK_MAX: usize = 10;

/// The disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Volume {
    /// Bytes that the log takes.
    pub log_bytes: u64,
    /// Bytes that are free; 0 where nobody knows.
    pub free_bytes: u64,
    /// Bytes of the volume that can be taken.
    pub capacity_bytes: u64,
}

/// The memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Memory {
    /// Bytes that the broker takes.
    pub used_bytes: u64,
    /// Above that publishers have to wait.
    pub max_bytes: u64,
}

/// A queue that does not move, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stuck {
    /// Its name.
    pub queue: String,
    /// What it waits for.
    pub finding: Finding,
}

/// How the broker is doing. What is said of queues is about those that the session may look at.
#[derive(Debug, Clone, Default)]
pub struct Overview {
    /// When the broker was opened, in milliseconds since 1970.
    pub started_ms: u64,
    /// What time it is there.
    pub now_ms: u64,
    /// What is wrong, and what to do about it.
    pub problems: Vec<&'static str>,
    /// Queues.
    pub queues: u64,
    /// Connections; `None` for who may not look at everything in its namespace.
    pub connections: Option<u64>,
    /// Consumers of queues.
    pub consumers: u64,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Messages that wait for their time.
    pub delayed: u64,
    /// Messages that are delivered and not settled.
    pub open: u64,
    /// Bytes of all messages.
    pub bytes: u64,
    /// The queue with the message that has waited longest for a consumer, and since when. Queues
    /// of dead letters do not count.
    pub oldest: Option<(String, u64)>,
    /// Of the whole broker for who may look at everything in its namespace, else of these queues.
    pub rates: Rates,
    /// Messages in queues of dead letters.
    pub dead_letters: u64,
    /// `None` for who may not look at everything in its namespace.
    pub disk: Option<Volume>,
    /// As `disk`.
    pub memory: Option<Memory>,
    /// The fullest of the queues that do not move.
    pub stuck: Vec<Stuck>,
}

/// By what queues are sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SortBy {
    /// Their names.
    #[default]
    Name,
    /// Messages that wait for a consumer.
    Ready,
    /// Messages that are delivered and not settled.
    Open,
    /// Bytes.
    Bytes,
    /// How long a message has waited.
    Oldest,
    /// Messages published a second.
    Published,
    /// Messages delivered a second.
    Delivered,
}

impl SortBy {
    /// All of them, with their words.
    pub const ALL: [(&'static str, Self); 7] = [
        ("name", Self::Name),
        ("ready", Self::Ready),
        ("open", Self::Open),
        ("bytes", Self::Bytes),
        ("oldest", Self::Oldest),
        ("published", Self::Published),
        ("delivered", Self::Delivered),
    ];
}

/// Which queues are wanted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Find<'a> {
    /// Those with this text in their names, in large or small letters.
    pub search: &'a str,
    /// In which order.
    pub sort: SortBy,
    /// The highest first.
    pub descending: bool,
    /// So many are passed over.
    pub skip: usize,
    /// At most so many.
    pub count: usize,
}

/// A queue as the last round saw it.
#[derive(Debug, Clone)]
pub struct FoundQueue {
    /// Its name.
    pub name: Name,
    /// How it was doing.
    pub counts: QueueCounts,
    /// What it did.
    pub rates: Rates,
    /// Since when a message waits, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
}

impl From<&Row> for FoundQueue {
    fn from(row: &Row) -> Self {
        let (name, counts) = (row.queue.name.clone(), row.queue.counts);
        Self { name, counts, rates: row.rates, oldest_ms: row.since_ms }
    }
}

impl Shard {
    /// What is wrong, and what to do about it.
    pub(crate) fn problems(&self) -> Vec<&'static str> {
        let mut problems = Vec::new();
        if self.is_poisoned.load(Ordering::Acquire) {
            problems.push(
                "the log cannot be written any more: look at the server's log, and start it again",
            );
        }
        let on = self.alarms.on();
        problems.extend(Alarm::ALL.into_iter().filter(|alarm| on.has(*alarm)).map(|alarm| {
            match alarm {
                Alarm::Memory => {
                    "memory is short: consume messages, or raise limits.memory_max_bytes"
                }
                Alarm::Disk => "the disk is nearly full: consume messages, or free some space",
            }
        }));
        let state = self.lock();
        let is_ending = state.is_closing || state.engine.is_draining();
        drop(state);
        if is_ending {
            problems.push("the broker is shutting down");
        }
        problems
    }
}

/// A look at the last round, by somebody who sees what they may inspect.
#[derive(Debug)]
pub struct View {
    principal: Arc<Principal>,
    namespace: NamespaceId,
    namespace_name: Name,
    sample: Arc<Sample>,
    last_denial: LastDenial,
}

impl View {
    fn sees(&self, name: &str) -> bool {
        self.principal.may(Operation::Inspect, &self.namespace_name, name)
    }

    /// The same of a queue in that namespace.
    pub(crate) fn sees_in(&self, namespace: &str, name: &str) -> bool {
        self.namespace_name.as_str() == namespace && self.sees(name)
    }

    /// Queues with dead letters of others.
    pub(crate) fn dead_letter_queues(&self) -> Vec<String> {
        let dead = self.rows().filter(|row| row.is_dead && row.queue.counts.bytes > 0);
        dead.map(|row| row.queue.name.to_string()).collect()
    }

    fn sees_all(&self) -> bool {
        self.principal.may_with_all(Operation::Inspect, self.namespace_name.as_str())
    }

    fn rows(&self) -> impl Iterator<Item = &Row> {
        self.sample.of(self.namespace).iter().filter(|row| self.sees(row.queue.name.as_str()))
    }

    /// What somebody may do with what has that name.
    pub fn operations(&self, name: &str) -> Operations {
        let may = |of: &Operation| self.principal.may(*of, &self.namespace_name, name);
        Operation::ALL.into_iter().filter(may).fold(Operations::NONE, Operations::with)
    }

    /// Refused to who may not look at everything in all namespaces.
    pub fn allow_everywhere(&self) -> Result<(), Refusal> {
        let may = self.principal.may_everywhere(Operation::Inspect);
        if may {
            return Ok(());
        }
        self.last_denial.set(Denial {
            operation: Operation::Inspect,
            kind: "everywhere",
            name: None,
            is_reported: false,
        });
        Err(Refusal::NotAllowed)
    }

    /// What somebody may do with at least something in the namespace.
    pub fn operations_on_any(&self) -> Operations {
        self.principal.may_with_any(self.namespace_name.as_str())
    }

    /// A queue; `None` if it is newer than the round.
    pub fn queue(&self, name: &str) -> Option<FoundQueue> {
        let row = self.sample.find(self.namespace, name).filter(|_| self.sees(name));
        row.map(FoundQueue::from)
    }

    /// Returns the numbers of messages that a queue has received, delivered and had acknowledged
    /// since the broker started, and its current rates. Returns `None` for a queue that is newer
    /// than the sample.
    pub fn activity(&self, name: &str) -> Option<([u64; 3], Rates)> {
        let row = self.sample.find(self.namespace, name).filter(|_| self.sees(name))?;
        let totals = row.queue.totals;
        Some(([totals.published, totals.delivered, totals.acked], row.rates))
    }

    /// Queues that fit, and how many do in all.
    pub fn find(&self, find: &Find<'_>) -> (Vec<FoundQueue>, usize) {
        let search = find.search.to_lowercase();
        let fits = |row: &&Row| {
            search.is_empty() || row.queue.name.as_str().to_lowercase().contains(&search)
        };
        let mut rows: Vec<_> = self.rows().filter(fits).collect();
        let counts = |row: &Row| row.queue.counts;
        let number = |row: &Row| match find.sort {
            SortBy::Name => 0,
            SortBy::Ready => counts(row).ready,
            SortBy::Open => counts(row).leased,
            SortBy::Bytes => counts(row).bytes,
            // What waits longest counts most.
            SortBy::Oldest => row.since_ms.map_or(0, |since_ms| u64::MAX - since_ms),
            // Floats that are not negative are in the order of their bits.
            SortBy::Published => row.rates.published.to_bits(),
            SortBy::Delivered => row.rates.delivered.to_bits(),
        };
        // They come in order of their names, and what is alike stays so.
        match (find.sort, find.descending) {
            (SortBy::Name, true) => rows.reverse(),
            (SortBy::Name, false) => {}
            (_, true) => rows.sort_by_key(|row| Reverse(number(row))),
            (_, false) => rows.sort_by_key(|row| number(row)),
        }
        let total = rows.len();
        let page = rows.into_iter().skip(find.skip).take(find.count);
        (page.map(FoundQueue::from).collect(), total)
    }
}

/// What was noted of the broker or of a queue during the last hour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// From one point to the next, in milliseconds.
    pub step_ms: u64,
    /// When the last point was, in milliseconds since 1970; 0 if there is none.
    pub end_ms: u64,
    /// The oldest first; `None` where nothing was noted yet.
    pub points: Vec<Option<Point>>,
}

impl History {
    fn new(step: Duration, (points, end_ms): (Vec<Point>, u64), max: usize) -> Self {
        let missing = std::iter::repeat_n(None, max.saturating_sub(points.len()));
        let points = missing.chain(points.into_iter().map(Some)).collect();
        Self { step_ms: u64::try_from(step.as_millis()).unwrap_or(u64::MAX), end_ms, points }
    }
}

impl Row {
    /// Returns true if messages were there a round ago and none of them went, or if publishers find
    /// no room.
    fn is_stuck(&self, sample: &Sample) -> bool {
        let has_waited = self.queue.oldest.is_some_and(|seq| seq < sample.next_seq_before);
        !self.is_dead
            && (has_waited && self.rates.delivered == 0.0 && !self.queue.is_polled
                || self.queue.is_full)
    }
}

impl Overview {
    fn add(&mut self, row: &Row) {
        let QueueCounts { ready, delayed, leased, bytes, subscriptions, .. } = row.queue.counts;
        self.queues += 1;
        self.ready += ready;
        self.delayed += delayed;
        self.open += leased;
        self.bytes += bytes;
        self.consumers += u64::from(subscriptions);
        self.rates.add(&row.rates);
        if row.is_dead {
            self.dead_letters += ready + delayed + leased;
        } else if let Some(since_ms) = row.since_ms
            && self.oldest.as_ref().is_none_or(|(_, oldest_ms)| since_ms < *oldest_ms)
        {
            self.oldest = Some((row.queue.name.to_string(), since_ms));
        }
    }
}

impl Session {
    /// Looks at what the last round found.
    pub fn view(&self) -> Result<View, Refusal> {
        let who = self.shard.lock().engine.principal_of(self.id);
        let (principal, namespace, namespace_name) = who.ok_or(Refusal::Closing)?;
        Ok(View {
            principal,
            namespace,
            namespace_name,
            sample: self.jobs.samples.last(),
            last_denial: self.reporter.last.clone(),
        })
    }

    /// The last hour of the whole broker, for who may look at everything in its namespace.
    pub fn history(&self) -> Result<History, Refusal> {
        self.shard.lock().engine.allow_all(self.id, Operation::Inspect)?;
        Ok(History::new(sample::PAUSE, self.jobs.samples.history(), sample::POINTS))
    }

    /// The last hour of a queue.
    pub fn history_of(&self, queue: &str) -> Result<History, Refusal> {
        let id = self.shard.lock().engine.queue_of(self.id, Operation::Inspect, queue)?;
        let view = self.view()?;
        let points = self.jobs.samples.history_of(id, view.sample.find(view.namespace, queue));
        Ok(History::new(sample::STEP_OF_QUEUE, points, sample::POINTS_OF_QUEUE))
    }

    /// How the broker is doing, some seconds ago.
    pub async fn overview(&mut self) -> Result<Overview, Refusal> {
        let view = self.view()?;
        let mut overview = Overview {
            started_ms: self.jobs.samples.started_ms(),
            now_ms: self.now_ms(),
            problems: self.shard.problems(),
            ..Overview::default()
        };
        for row in view.rows() {
            overview.add(row);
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
        overview.stuck = self.stuck(&view).await;
        Ok(overview)
    }

    /// Says of queues that do not move why that is, the fullest first.
    async fn stuck(&mut self, view: &View) -> Vec<Stuck> {
        let mut rows: Vec<_> = view.rows().filter(|row| row.is_stuck(&view.sample)).collect();
        rows.sort_by_key(|row| Reverse(row.queue.counts.ready));
        let mut stuck = Vec::new();
        for row in rows.into_iter().take(STUCK_MAX) {
            let name = row.queue.name.as_str();
            let Ok(queue) = self.queue(name) else { continue };
            let finding = match self.explain_deliveries(name, &queue).await {
                Some(finding) if queue.counts.ready > 0 => Some(finding),
                _ => self.explain_full(name, &queue),
            };
            stuck.extend(finding.map(|finding| Stuck { queue: name.to_owned(), finding }));
        }
        stuck
    }
}
