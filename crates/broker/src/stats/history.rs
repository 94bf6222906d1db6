//! The recent events of a shard's messages, in bounded memory. Snapshots store them, except
//! for failures, and a replay adds those of the later records.
//!
//! Failures and new IDs are kept apart from departures, so that a high rate of acks does not
//! displace them. `docs/decisions/following-messages.md` has the design.

use courant_engine::effect::{Departures, FailedDelivery};
use courant_engine::{Cause, QueueId, delivery::Outcome};
use courant_wire::admin::{Failure, MessageEvent};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The most bytes of a consumer's name that are kept.
const CONSUMER_BYTES_MAX: usize = 80;
const SEARCH_PAUSE_MS: u64 = 60_000;
/// The number of full generations that a map keeps.
const GENERATIONS: usize = 8;

type Key<K> = (u64, Option<K>);

/// A map that keeps at least its last `MIN` entries, and forgets a generation at a time.
#[derive(Clone, smart_default::SmartDefault)]
struct Recent<K, V, const MIN: usize> {
    /// The full generations, oldest first. A sorted list takes half the memory of a tree.
    full: VecDeque<Generation<K, V>>,
    newest: BTreeMap<Key<K>, V>,
    /// When the last forgotten generation ended, or 0.
    since_ms: u64,
}

#[derive(Clone)]
struct Generation<K, V> {
    sorted: Arc<[(Key<K>, V)]>,
    ended_ms: u64,
}

impl<K: Ord, V: Default, const MIN: usize> Recent<K, V, MIN> {
    fn entry(&mut self, number: u64, key: K, now_ms: u64) -> &mut V {
        if self.newest.len() >= MIN.div_ceil(GENERATIONS) {
            self.end_generation(now_ms);
        }
        self.newest.entry((number, Some(key))).or_default()
    }

    #[cold]
    fn end_generation(&mut self, ended_ms: u64) {
        if self.full.len() == GENERATIONS {
            self.since_ms = self.full.pop_front().map_or(0, |it| it.ended_ms);
        }
        let sorted = std::mem::take(&mut self.newest).into_iter().collect();
        self.full.push_back(Generation { sorted, ended_ms });
    }

    fn of(&self, number: u64) -> impl Iterator<Item = (&K, &V)> {
        let full = self.full.iter().flat_map(move |Generation { sorted, .. }| {
            let first = sorted.partition_point(|(key, _)| key.0 < number);
            sorted.iter().skip(first).take_while(move |(key, _)| key.0 == number)
        });
        let newest = self.newest.range((number, None)..(number.saturating_add(1), None));
        let all = full.map(|(key, value)| (key, value)).chain(newest);
        all.filter_map(|((_, key), value)| Some((key.as_ref()?, value)))
    }
}

/// The stored form of a [`Recent`]: `since_ms`, and the end and the rows of each generation.
#[derive(Serialize, Deserialize)]
struct Stored<R>(u64, Vec<(u64, Vec<R>)>);

impl<K: Ord, V: Default, const MIN: usize> Recent<K, V, MIN> {
    fn store<R>(&self, mut row: impl FnMut(u64, &K, &V) -> Option<R>) -> Stored<R> {
        let mut row = |(number, key): &Key<K>, value: &V| row(*number, key.as_ref()?, value);
        let mut all = Vec::new();
        for Generation { sorted, ended_ms } in &self.full {
            all.push((*ended_ms, sorted.iter().filter_map(|(key, it)| row(key, it)).collect()));
        }
        all.push((0, self.newest.iter().filter_map(|(key, it)| row(key, it)).collect()));
        Stored(self.since_ms, all)
    }

    fn load<R>(Stored(since_ms, all): Stored<R>, mut entry: impl FnMut(R) -> (u64, K, V)) -> Self {
        let mut recent = Self { since_ms, ..Self::default() };
        for (ended_ms, rows) in all {
            let entries = rows.into_iter().map(&mut entry);
            recent.newest = entries.map(|(number, key, it)| ((number, Some(key)), it)).collect();
            if ended_ms > 0 {
                recent.end_generation(ended_ms);
            }
        }
        recent
    }
}

/// Converts between numbers and their differences from the previous one, which take fewer bytes.
#[derive(Default)]
struct Deltas(u64);

impl Deltas {
    fn to(&mut self, number: u64) -> i64 {
        number.wrapping_sub(std::mem::replace(&mut self.0, number)).cast_signed()
    }

    fn after(&mut self, delta: i64) -> u64 {
        self.0 = self.0.wrapping_add_signed(delta);
        self.0
    }
}

/// `started_ms`, the departures (block, time, queue, cause, `is_moved`, members) and the new seqs
/// (block, distance, members).
type StoredHistory = (u64, Stored<(i64, i64, u32, u8, bool, u64)>, Stored<(i64, i64, u64)>);

fn period(cause: Cause, time_ms: u64) -> u64 {
    if cause == Cause::Acked { time_ms - time_ms % 1000 } else { time_ms }
}

#[derive(Default)]
pub(crate) struct History {
    /// Maps a block, a period, a queue, a cause and `is_moved` to the members and the latest time.
    departures: Recent<(u64, QueueId, Cause, bool), (u64, u64), 60_000>,
    /// The failures of each message, by their running number.
    failures: Recent<(u64, QueueId), MessageEvent, 8_000>,
    /// The details of those that have any, which are much larger.
    details: Recent<(u64, QueueId), Failure, 500>,
    failure_count: u64,
    /// Maps a block of first sequence numbers, and the distance to later ones, to the members.
    new_seqs: Recent<u64, u64, 30_000>,
    /// When each user has last searched for the result of a pending job without finding one.
    searches: Recent<String, u64, 8_000>,
    started_ms: u64,
    /// The last sequence number before the start.
    pub(crate) start_seq: u64,
}

impl History {
    /// Notes the time from which on it is complete, unless it has begun earlier.
    pub(crate) fn start(&mut self, now_ms: u64) {
        if self.started_ms == 0 {
            self.started_ms = now_ms;
        }
    }

    /// Returns a cheap copy of the part that [`Self::encode`] stores.
    pub(crate) fn lasting_part(&self) -> Self {
        let (departures, new_seqs) = (self.departures.clone(), self.new_seqs.clone());
        Self { departures, new_seqs, started_ms: self.started_ms, ..Self::default() }
    }

    /// Omits transient queues, whose IDs the next run assigns again.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (mut blocks, mut times) = (Deltas::default(), Deltas::default());
        let departures = self.departures.store(|block, &(_, queue, cause, is_moved), it| {
            let row = || (blocks.to(block), times.to(it.1), queue.0, cause as u8, is_moved, it.0);
            queue.is_durable().then(row)
        });
        let new_seqs = self.new_seqs.store(|block, distance, members| {
            Some((blocks.to(block), distance.cast_signed(), *members))
        });
        let stored: StoredHistory = (self.started_ms, departures, new_seqs);
        rmp_serde::to_vec(&stored).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (started_ms, departures, new_seqs): StoredHistory =
            rmp_serde::from_slice(bytes).ok()?;
        let (mut blocks, mut times) = (Deltas::default(), Deltas::default());
        let departures =
            Recent::load(departures, |(block, time, queue, cause, is_moved, members)| {
                let (cause, time_ms) =
                    (Cause::from_number(cause).unwrap_or(Cause::Purged), times.after(time));
                let key = (period(cause, time_ms), QueueId(queue), cause, is_moved);
                (blocks.after(block), key, (members, time_ms))
            });
        let new_seqs = Recent::load(new_seqs, |(block, distance, members)| {
            (blocks.after(block), distance.cast_unsigned(), members)
        });
        Some(Self { departures, new_seqs, started_ms, ..Self::default() })
    }

    pub(crate) fn note_departures(&mut self, it: &Departures, now_ms: u64) {
        let key = (period(it.cause, now_ms), it.queue, it.cause, it.is_moved);
        let (members, time_ms) = self.departures.entry(it.block, key, now_ms);
        (*members, *time_ms) = (*members | it.members, now_ms);
    }

    pub(crate) fn note_failure(&mut self, it: FailedDelivery, consumer: &str, now_ms: u64) {
        self.failure_count += 1;
        let cause = if let Outcome::Ready(why) = it.outcome { why.as_str() } else { "rejected" };
        let consumer = consumer[..consumer.floor_char_boundary(CONSUMER_BYTES_MAX)].to_owned();
        if let Some(mut failure) = Failure::parse(&it.details) {
            (failure.time, failure.reason) = (Some(now_ms), it.reason.clone());
            *self.details.entry(it.seq, (self.failure_count, it.queue), now_ms) = failure;
        }
        *self.failures.entry(it.seq, (self.failure_count, it.queue), now_ms) =
            MessageEvent { consumer, reason: it.reason, ..event(now_ms, "failed", cause) };
    }

    pub(crate) fn note_new_seq(&mut self, first: u64, new: u64, now_ms: u64) {
        *self.new_seqs.entry(first / 64, new.wrapping_sub(first), now_ms) |= 1 << (first % 64);
    }

    pub(crate) fn new_seqs(&self, first: u64) -> impl Iterator<Item = u64> {
        let own = self.new_seqs.of(first / 64).filter(move |(_, it)| *it >> (first % 64) & 1 == 1);
        own.map(move |(distance, _)| first.wrapping_add(*distance))
    }

    pub(crate) fn note_search(&mut self, seq: u64, user: String, now_ms: u64) {
        *self.searches.entry(seq, user, now_ms) = now_ms;
    }

    /// Returns true if it is too early to repeat a search for a result.
    pub(crate) fn has_searched(&self, seq: u64, user: &str, now_ms: u64) -> bool {
        self.searches.of(seq).any(|(by, time_ms)| by == user && now_ms < time_ms + SEARCH_PAUSE_MS)
    }

    /// Returns the events of one sequence number. They lack the names of their queues.
    pub(crate) fn events(&self, seq: u64) -> impl Iterator<Item = (QueueId, MessageEvent)> {
        let own = self.departures.of(seq / 64).filter(move |(_, it)| it.0 >> (seq % 64) & 1 == 1);
        // A replay repeats a departure that happened before the snapshot, but was logged after it.
        let latest: BTreeMap<_, _> = own
            .map(|(&(_, queue, cause, is_moved), it)| ((queue, cause, is_moved), it.1))
            .collect();
        let departures = latest.into_iter().map(|((queue, cause, is_moved), time_ms)| {
            let (name, cause) = match (cause, is_moved) {
                (Cause::Acked, _) => ("acked", ""),
                (Cause::Purged, _) => ("canceled", ""),
                (Cause::Moved, true) => ("moved", ""),
                (Cause::Moved, false) => ("discarded", "unroutable"),
                (_, true) => ("dead_lettered", cause.as_str()),
                (_, false) => ("discarded", cause.as_str()),
            };
            (queue, event(time_ms, name, cause))
        });
        self.failures.of(seq).map(|((_, queue), it)| (*queue, it.clone())).chain(departures)
    }

    /// Returns the details of the failures of one sequence number.
    pub(crate) fn details(&self, seq: u64) -> impl Iterator<Item = (QueueId, &Failure)> {
        self.details.of(seq).map(|((_, queue), it)| (*queue, it))
    }

    /// Returns the time back to which the end of every message is known.
    pub(crate) fn since_ms(&self) -> u64 {
        self.started_ms.max(self.departures.since_ms).max(self.new_seqs.since_ms)
    }
}

fn event(time: u64, event: &str, cause: &str) -> MessageEvent {
    MessageEvent { time, event: event.into(), cause: cause.into(), ..MessageEvent::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_pauses_only_those_of_its_job_and_user() {
        let mut history = History::default();
        history.note_search(7, "a".into(), 100);
        assert!(history.has_searched(7, "a", 99 + SEARCH_PAUSE_MS));
        for (seq, user, now_ms) in [(8, "a", 100), (7, "b", 100), (7, "a", 100 + SEARCH_PAUSE_MS)] {
            assert!(!history.has_searched(seq, user, now_ms));
        }
    }

    #[test]
    fn consecutive_copies_share_an_entry() {
        let mut history = History::default();
        (1000..200_000).for_each(|seq| history.note_new_seq(seq, seq - 7, seq));
        let found = [999, 1000].map(|seq| history.new_seqs(seq).collect::<Vec<_>>());
        assert_eq!((history.since_ms(), found), (0, [vec![], vec![993]]));
    }

    #[test]
    fn old_departures_are_forgotten_and_the_horizon_follows() {
        let mut history = History::default();
        for block in 0..125_000 {
            let (queue, cause) = (QueueId(1), Cause::Acked);
            let it = Departures { block, members: 0b10, queue, cause, is_moved: false };
            history.note_departures(&it, block);
        }
        history.note_new_seq(900, 7, 1);
        let history = History::decode(&history.lasting_part().encode()).unwrap();
        assert_eq!((history.since_ms(), history.new_seqs(900).collect()), (60_000, vec![7]));
        let count = |seq| history.events(seq).count();
        assert_eq!([59_999 * 64 + 1, 60_000 * 64, 60_000 * 64 + 1].map(count), [0, 0, 1]);
    }
}
