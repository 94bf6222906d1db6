//! Samples all queues every ten seconds, so that requests can search, sort and chart them without
//! visiting each queue.
//!
//! A round holds the shard's lock for at most 1,000 queues at a time. Beyond [`IDLE_MAX`] queues,
//! those that are empty and idle are omitted.

pub(crate) mod diagnosis;
pub(crate) mod trend;

use crate::clock::EngineTime;
use crate::jobs::history::{History, Point};
use crate::log::codec::{self, Scratch};
use crate::push::{PushState, stored};
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Name, NamespaceId, QueueId, QueueRole, Record, Round, SampledQueue, Totals};
use courant_storage::{LaneId, Seq};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use trend::{Trend, backlog};

/// The interval between rounds.
pub(crate) const PAUSE: Duration = Duration::from_secs(10);
/// The number of points in the broker's history, which covers an hour.
pub(crate) const POINTS: usize = 360;
/// The number of rounds per point of a queue's history, which is a minute.
const ROUNDS_A_POINT: u32 = 6;
pub(crate) const STEP_OF_QUEUE: Duration = PAUSE.saturating_mul(ROUNDS_A_POINT);
/// The number of points in a queue's history, which covers an hour.
pub(crate) const POINTS_OF_QUEUE: usize = 60;
/// The number of queues that are sampled even if they are idle.
const IDLE_MAX: usize = 100_000;
/// The most MQTT sessions that are sampled.
const SESSIONS_MAX: usize = 1000;
/// The most queues that an overview counts on request.
const CURRENT_MAX: usize = 1000;

/// The most WAL lookups per round for messages from before startup.
const LOOKUPS_MAX: usize = 32;
/// The largest gap between sequence numbers whose times are read in one pass over the WAL.
const GAP_MAX: u64 = 64;

/// Message rates, in messages per second.
#[derive(
    Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, derive_more::AddAssign,
)]
pub struct Rates {
    /// The publish rate.
    pub published: f64,
    /// The delivery rate.
    pub delivered: f64,
    /// The rate of acks, nacks and rejects.
    pub settled: f64,
}

impl Rates {
    /// Returns the rates between two samples.
    fn between(before: &Totals, now: &Totals, passed_ms: u64) -> Self {
        let rate = |before: u64, now: u64| {
            let count = u32::try_from(now.saturating_sub(before)).unwrap_or(u32::MAX);
            let passed_ms = u32::try_from(passed_ms.max(1)).unwrap_or(u32::MAX);
            f64::from(count) * 1000.0 / f64::from(passed_ms)
        };
        Self {
            published: rate(before.published, now.published),
            delivered: rate(before.delivered, now.delivered),
            settled: rate(before.settled, now.settled),
        }
    }
}

/// A queue as the last round saw it.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) queue: SampledQueue,
    pub(crate) rates: Rates,
    /// The arrival time of the oldest message.
    pub(crate) since: Option<EngineTime>,
    /// Whether it holds dead letters of other queues.
    pub(crate) is_dead: bool,
    /// Whether one of its push subscriptions cannot connect.
    is_unreachable: bool,
    pub(crate) trend: Trend,
}

impl Row {
    fn is_idle(&self) -> bool {
        let counts = &self.queue.counts;
        counts.bytes == 0 && counts.subscriptions == 0 && self.rates == Rates::default()
    }

    fn place(&self) -> (NamespaceId, &Name) {
        (self.queue.namespace, &self.queue.name)
    }
}

fn find_row<'a>(rows: &'a [Row], place: (NamespaceId, &str)) -> Option<&'a Row> {
    let at = |row: &Row| (row.queue.namespace, row.queue.name.as_str()).cmp(&place);
    rows.binary_search_by(at).ok().map(|at| &rows[at])
}

/// The result of one round.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// The time of the round, or 0 before the first one.
    pub(crate) time_ms: u64,
    /// In order of namespaces and names.
    pub(crate) rows: Vec<Row>,
    /// The MQTT sessions that have unacked messages or have lately lost some, in the same order.
    pub(crate) sessions: Vec<Row>,
    /// The rates of the whole broker, including live deliveries.
    pub(crate) rates: Rates,
    /// The totals of the whole broker, without the publishes of stored results.
    totals: Totals,
    /// All publishes so far.
    published: u64,
    /// The results that were stored since the previous round.
    new_results: u64,
}

impl Sample {
    /// Returns the row for a later state of a queue. It keeps the rates of this sample.
    pub(crate) fn continued(&self, queue: SampledQueue, now_ms: u64) -> Row {
        let rows = if queue.role.is_internal() { &self.sessions } else { &self.rows };
        let known = find_row(rows, (queue.namespace, queue.name.as_str()));
        self.next_row(known.filter(|known| known.queue.id == queue.id), queue, now_ms)
    }

    fn next_row(&self, known: Option<&Row>, queue: SampledQueue, now_ms: u64) -> Row {
        let trend = match known {
            Some(known) => known.trend.after((&known.queue, &queue), now_ms),
            None => Trend::new(&queue, Some(self.time_ms).filter(|ms| *ms > 0), now_ms),
        };
        Row {
            rates: known.map_or_default(|known| known.rates),
            since: queue.oldest.and(known).and_then(|known| known.since),
            is_dead: known.is_some_and(|known| known.is_dead),
            is_unreachable: known.is_some_and(|known| known.is_unreachable),
            trend,
            queue,
        }
    }

    /// Returns this sample with the current queues and counts, unless there are too many queues.
    pub(crate) fn with_current_counts(&self, shard: &Shard) -> Option<Self> {
        let (mut round, mut rows, mut has_more) = (Round::default(), Vec::new(), true);
        let (mut seen, mut dead) = (0, HashSet::<QueueId>::new());
        while has_more {
            if seen.max(self.rows.len()) > CURRENT_MAX {
                return None;
            }
            has_more = shard.lock().engine.sample(&mut round, &mut |queue, letters| {
                seen += 1;
                dead.extend(letters);
                if !queue.role.is_internal() {
                    rows.push(self.continued(queue, self.time_ms));
                }
            });
        }
        for row in &mut rows {
            row.is_dead = dead.contains(&row.queue.id);
        }
        Some(Self { rows, sessions: Vec::new(), ..*self })
    }

    /// A queue of a namespace.
    pub(crate) fn find(&self, namespace: NamespaceId, name: &str) -> Option<&Row> {
        find_row(&self.rows, (namespace, name))
    }

    /// All queues of a namespace.
    pub(crate) fn of(&self, namespace: NamespaceId) -> &[Row] {
        let first = self.rows.partition_point(|row| row.queue.namespace < namespace);
        let behind = self.rows.partition_point(|row| row.queue.namespace <= namespace);
        &self.rows[first..behind]
    }
}

/// The recent history of a queue.
#[derive(Debug, Default)]
struct QueueHistory {
    points: History,
    /// At the last point.
    totals: Totals,
}

#[derive(Debug, Default)]
struct Kept {
    last: Arc<Sample>,
    all: History,
    queues: HashMap<QueueId, QueueHistory>,
    started_ms: u64,
    /// When the last points of queues were added.
    minute_ms: u64,
}

/// The latest sample and the histories.
#[derive(Debug, Default)]
pub(crate) struct Samples(Mutex<Kept>);

impl Samples {
    /// The last round.
    pub(crate) fn last(&self) -> Arc<Sample> {
        Arc::clone(&self.0.lock().last)
    }

    /// Returns the time of the first round.
    pub(crate) fn started(&self) -> EngineTime {
        EngineTime(self.0.lock().started_ms)
    }

    /// The points of the whole broker, and when the last one was.
    pub(crate) fn history(&self) -> (Vec<Point>, EngineTime) {
        let kept = self.0.lock();
        (kept.all.points(), EngineTime(kept.last.time_ms))
    }

    /// Returns a queue's points and the time of the last one, which extrapolates the current
    /// minute.
    pub(crate) fn history_of(&self, id: QueueId, row: Option<&Row>) -> (Vec<Point>, EngineTime) {
        let kept = self.0.lock();
        let there = kept.queues.get(&id);
        let mut points = there.map_or_default(|there| there.points.points());
        let passed_ms = kept.last.time_ms.saturating_sub(kept.minute_ms);
        let Some(row) = row.filter(|row| passed_ms > 0 && row.queue.totals != Totals::default())
        else {
            return (points, EngineTime(kept.minute_ms));
        };
        let before = there.map_or_default(|there| there.totals);
        let step_ms = u64::try_from(STEP_OF_QUEUE.as_millis()).unwrap_or(u64::MAX);
        let whole = |part: u64| part.saturating_mul(step_ms) / passed_ms;
        let Point { published, delivered, settled, .. } = done(&before, &row.queue.totals);
        points.push(Point {
            published: whole(published),
            delivered: whole(delivered),
            settled: whole(settled),
            waiting: row.queue.counts.ready,
            bytes: row.queue.counts.bytes,
        });
        if points.len() > POINTS_OF_QUEUE {
            points.remove(0);
        }
        (points, EngineTime(kept.last.time_ms))
    }
}

/// The losses of the MQTT sessions that are not sampled, so that only new ones count.
#[derive(Default)]
struct QuietSessions {
    last_round: HashMap<QueueId, u64>,
    this_round: HashMap<QueueId, u64>,
}

impl QuietSessions {
    /// Samples a session that has unacked messages or has lately lost some.
    fn see(&mut self, mut queue: SampledQueue, before: &Sample, sample: &mut Sample) {
        let (id, old) = (queue.id, self.last_round.get(&queue.id).copied().unwrap_or(0));
        queue.failures.lost = queue.failures.lost.saturating_sub(old);
        let row = before.continued(queue, sample.time_ms);
        let is_active = row.queue.counts.leased + row.lately().discarded > 0;
        let is_sampled = is_active && sample.sessions.len() < SESSIONS_MAX;
        let known = old + if is_active { 0 } else { row.queue.failures.lost };
        self.this_round.extend((known > 0).then_some((id, known)));
        sample.sessions.extend(is_sampled.then_some(row));
    }

    fn end_round(&mut self) {
        self.last_round = std::mem::take(&mut self.this_round);
    }
}

/// The job that samples the queues.
pub(crate) struct Sampler {
    shard: Arc<Shard>,
    samples: Arc<Samples>,
    rounds: u32,
    sessions: QuietSessions,
    /// The first sequence number of this run.
    first_seq: u64,
}

impl Sampler {
    pub(crate) fn new(shard: Arc<Shard>, samples: Arc<Samples>) -> Self {
        let first_seq = shard.lock().engine.next_seq();
        Self { shard, samples, rounds: 0, sessions: QuietSessions::default(), first_seq }
    }

    /// Goes through all queues once.
    pub(crate) fn round(&mut self) {
        let shard = Arc::clone(&self.shard);
        let (before, time_ms) = (self.samples.last(), shard.clock.now_ms());
        if before.time_ms == time_ms {
            return;
        }

        let mut sample = Sample { time_ms, ..Sample::default() };
        sample.rows.reserve(before.rows.len());
        let dead = self.see_queues(&before, &mut sample);
        let unreachable = self.queues_of_unreachable_pushes();
        for row in &mut sample.rows {
            row.is_dead = dead.contains(&row.queue.id);
            row.is_unreachable = unreachable.contains(&row.queue.id);
        }
        let stats = &shard.stats;
        sample.published = Stats::get(&stats.published);
        let work = sample.published.saturating_sub(before.published + sample.new_results);
        sample.totals = Totals {
            published: before.totals.published + work,
            delivered: Stats::get(&stats.delivered) + Stats::get(&stats.live_delivered),
            settled: Stats::get(&stats.settled),
            ..Totals::default()
        };
        let passed_ms = time_ms.saturating_sub(before.time_ms);
        if before.time_ms > 0 {
            sample.rates = Rates::between(&before.totals, &sample.totals, passed_ms);
        }
        self.note(&before, sample);
    }

    fn queues_of_unreachable_pushes(&self) -> HashSet<QueueId> {
        let all: Vec<_> = self.shard.lock().engine.pushes().collect();
        let all = all.iter().filter_map(|(space, name, push)| stored::decode(space, name, push));
        all.filter(|push| self.shard.pushes.peek(&push.id).lock().state == PushState::Unreachable)
            .filter_map(|push| self.shard.lock().engine.queue_id(&push.namespace, &push.queue?))
            .collect()
    }

    /// Samples every queue. Returns those that hold dead letters of other queues.
    fn see_queues(&mut self, before: &Sample, sample: &mut Sample) -> HashSet<QueueId> {
        let passed_ms = sample.time_ms.saturating_sub(before.time_ms);
        let (mut round, mut found, mut dead) = (Round::default(), Vec::new(), HashSet::new());
        let (mut earlier, mut lookups) = (before.rows.iter().peekable(), LOOKUPS_MAX);
        let mut has_more = true;
        while has_more {
            has_more = self.shard.lock().engine.sample(&mut round, &mut |queue, letters| {
                if !queue.role.is_internal() {
                    found.push(queue);
                } else if queue.role == QueueRole::MqttSession
                    && queue.counts.leased + queue.failures.lost > 0
                {
                    self.sessions.see(queue, before, sample);
                }
                dead.extend(letters);
            });
            for queue in found.drain(..) {
                let place = (queue.namespace, &queue.name);
                while earlier.next_if(|one| one.place() < place).is_some() {}
                let known = earlier.next_if(|one| one.place() == place);
                let known = known.filter(|known| known.queue.id == queue.id);
                let mut row = before.next_row(known, queue, sample.time_ms);
                let totals = known.map_or_default(|known| known.queue.totals);
                if before.time_ms > 0 {
                    row.rates = Rates::between(&totals, &row.queue.totals, passed_ms);
                }
                if !row.queue.role.contents().is_backlog() {
                    sample.new_results += done(&totals, &row.queue.totals).published;
                }
                let is_growing = row.rates.published > 2.0 * row.rates.settled
                    && backlog(&row.queue) > known.map_or(0, |it| backlog(&it.queue));
                let rounds = &mut row.trend.growing_rounds;
                *rounds = if is_growing { *rounds + 1 } else { 0 };
                let unchanged = known.filter(|known| known.queue.oldest == row.queue.oldest);
                let since = unchanged.and_then(|known| known.since);
                row.since = since.or_else(|| self.time_of(row.queue.oldest?, &mut lookups));
                if sample.rows.len() < IDLE_MAX || !row.is_idle() {
                    sample.rows.push(row);
                }
            }
        }
        self.sessions.end_round();
        dead
    }

    /// Returns a message's arrival time from the timeline, or from the WAL if it predates startup.
    fn time_of(&self, seq: u64, lookups: &mut usize) -> Option<EngineTime> {
        if seq >= self.first_seq {
            return Some(EngineTime(self.shard.lock().timeline.time_of(seq)));
        }
        *lookups = lookups.checked_sub(1)?;
        self.shard.logged_times(&[seq]).remove(&seq)
    }

    /// Stores a sample and updates the histories.
    fn note(&mut self, before: &Sample, sample: Sample) {
        let mut kept = self.samples.0.lock();
        let sum = |of: fn(&Row) -> u64| sample.rows.iter().map(of).sum();
        let is_first = before.time_ms == 0;
        if is_first {
            kept.started_ms = sample.time_ms;
        } else {
            let waiting = sum(|row| row.queue.ready_work());
            let bytes = sum(|row| row.queue.counts.bytes);
            kept.all.push(Point { waiting, bytes, ..done(&before.totals, &sample.totals) }, POINTS);
        }
        if self.rounds.is_multiple_of(ROUNDS_A_POINT) {
            kept.minute_ms = sample.time_ms;
            let mut there = std::mem::take(&mut kept.queues);
            for Row { queue, .. } in &sample.rows {
                let known = there.remove(&queue.id);
                if known.is_none() && queue.totals == Totals::default() {
                    continue;
                }
                let mut history = known.unwrap_or_default();
                if !is_first {
                    let (waiting, bytes) = (queue.counts.ready, queue.counts.bytes);
                    let point = Point { waiting, bytes, ..done(&history.totals, &queue.totals) };
                    history.points.push(point, POINTS_OF_QUEUE);
                }
                history.totals = queue.totals;
                kept.queues.insert(queue.id, history);
            }
        }
        self.rounds = self.rounds.wrapping_add(1);
        kept.last = Arc::new(sample);
    }
}

impl Shard {
    /// Reads the admission times of messages from the WAL.
    pub(crate) fn logged_times(&self, seqs: &[u64]) -> HashMap<u64, EngineTime> {
        let (mut times, mut scratch) = (HashMap::new(), Scratch::default());
        for run in seqs.chunk_by(|one, next| one < next && next - one <= GAP_MAX) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            // Read errors are detected and reported elsewhere.
            let _ =
                self.store.heads(LaneId(self.number), (Seq(*first), Seq(*last)), &mut |frame| {
                    let (kind, size) = ((frame.kind, frame.version), (frame.seq.0, frame.body_len));
                    if run.binary_search(&frame.seq.0).is_ok()
                        && let Ok(Record::Published { conditions, .. }) =
                            codec::decode(kind, size, frame.head, &mut scratch)
                    {
                        times.insert(frame.seq.0, EngineTime(conditions.admitted_ms));
                    }
                });
        }
        times
    }
}

/// Returns the difference between two totals.
fn done(before: &Totals, now: &Totals) -> Point {
    Point {
        published: now.published.saturating_sub(before.published),
        delivered: now.delivered.saturating_sub(before.delivered),
        settled: now.settled.saturating_sub(before.settled),
        ..Point::default()
    }
}
