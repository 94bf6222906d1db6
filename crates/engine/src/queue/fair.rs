//! Fair share: ordering keys take turns, so that a key with a large backlog does not delay the
//! others.
//!
//! The queue's cursor runs ahead of the deliveries and puts each message into the line of its key.
//! Keys with deliverable messages form a ring. The first key delivers as many messages as its
//! weight, and then the next key has its turn. A key that reaches its concurrency limit or its rate
//! limit leaves the ring until it is below the limit again.

use super::chunks::{Next, Position};
use super::keys::KEYS_DEFAULT;
use super::lines::{Front, Lines, shrink};
use super::ready::Rank;
use super::{Need, Queue, Taken};
use crate::conditions::{Conditions, NEVER};
use crate::effect::Effects;
use crate::limits::STEP_MESSAGES_MAX;
use crate::queue::QueuePolicies;
use crate::setting::policies::weights_in;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::{BTreeSet, VecDeque};

/// The cursor stops while this many keys have messages.
const KEYS_MAX: usize = KEYS_DEFAULT;
/// A key that was given nothing for a while may have what it missed in that time at once.
const BURST_US: u64 = 100_000;

/// A key with messages that wait or are open.
#[derive(Debug, Default)]
struct Key {
    open: u32,
    /// What is left of its turn.
    turn: u32,
    /// When it has had what its rate allows, in microseconds since 1970.
    spent_us: u64,
    /// Whether it stands in the ring, or waits for its rate.
    is_filed: bool,
}

/// Whose turn it is.
#[derive(Debug, Default)]
pub(crate) struct Fair {
    keys: HashMap<u64, Key, FixedState>,
    ring: VecDeque<u64>,
    /// Keys that wait because of the rate, and until when.
    limited: BTreeSet<(u64, u64)>,
    pub(super) lines: Lines,
    weights: HashMap<u64, u32, FixedState>,
    open_max: u32,
    /// Microseconds between two messages of a key; 0 without a rate.
    pause_us: u64,
    /// The unacked messages whose turns have already ended.
    ended_early: BTreeSet<Position>,
}

impl Fair {
    /// For a queue with these policies; `None` if it has no turns.
    pub(crate) fn new(policies: &QueuePolicies) -> Option<Box<Self>> {
        let weights = policies.key_weights.as_deref().and_then(weights_in).unwrap_or_default();
        let weights = weights.into_iter().map(|(key, weight)| (Conditions::key_of(key), weight));
        policies.fair_share.then(|| {
            Box::new(Self {
                weights: weights.collect(),
                open_max: policies.key_concurrency.unwrap_or(u32::MAX),
                pause_us: policies.key_rate.map_or(0, |rate| 1_000_000 / u64::from(rate.max(1))),
                ..Self::default()
            })
        })
    }

    fn is_full(&self) -> bool {
        self.keys.len() >= KEYS_MAX
    }

    /// A message waits.
    fn add(&mut self, hash: u64, position: Position) {
        self.keys.entry(hash).or_default();
        self.lines.push(hash, position);
        self.file(hash);
    }

    /// Puts a key into the ring if it may be there.
    fn file(&mut self, hash: u64) -> bool {
        let weight = self.weights.get(&hash).copied().unwrap_or(1);
        let Some(key) = self.keys.get_mut(&hash) else { return false };
        if key.is_filed || !self.lines.has(hash) || key.open >= self.open_max {
            return false;
        }
        (key.is_filed, key.turn) = (true, weight);
        self.ring.push_back(hash);
        true
    }

    /// Puts a key into the ring whose line has been searched, or forgets it if that was empty.
    fn refile(&mut self, hash: u64) {
        self.file(hash);
        if self.keys.get(&hash).is_some_and(|key| key.open == 0 && !key.is_filed) {
            self.keys.remove(&hash);
        }
    }

    /// The message whose turn it is, and its key.
    fn first(&mut self, now_ms: u64) -> Option<(u64, Position)> {
        let now_us = now_ms.saturating_mul(1000);
        while let Some(hash) = self.ring.front().copied() {
            let Some(key) = self.keys.get_mut(&hash) else {
                self.ring.pop_front();
                continue;
            };
            let may_go = key.open < self.open_max;
            let is_early = self.pause_us > 0 && key.spent_us > now_us + BURST_US;
            if may_go
                && !is_early
                && let Front::At(first) = self.lines.front(hash)
            {
                return Some((hash, first));
            }
            self.ring.pop_front();
            key.is_filed = is_early;
            if is_early {
                self.limited.insert(((key.spent_us - BURST_US).div_ceil(1000), hash));
            } else if !self.lines.has(hash) && key.open == 0 {
                self.keys.remove(&hash);
            }
        }
        None
    }

    /// The first message of a key is handed over.
    fn take(&mut self, hash: u64, now_ms: u64) {
        self.lines.pop(hash);
        let Some(key) = self.keys.get_mut(&hash) else { return };
        key.open += 1;
        key.spent_us = key.spent_us.max(now_ms.saturating_mul(1000)) + self.pause_us;
        key.turn = key.turn.saturating_sub(1);
        if key.turn == 0 && self.ring.front() == Some(&hash) {
            key.turn = self.weights.get(&hash).copied().unwrap_or(1);
            self.ring.rotate_left(1);
        }
    }

    /// Counts a message that an earlier leader has delivered.
    pub(super) fn reopen(&mut self, hash: u64) {
        self.keys.entry(hash).or_default().open += 1;
    }

    /// A message that was handed over is not open any more. Returns true if a message may go that
    /// could not before.
    fn close(&mut self, hash: u64) -> bool {
        let was_full = self.is_full();
        let Some(key) = self.keys.get_mut(&hash) else { return false };
        key.open = key.open.saturating_sub(1);
        if key.open == 0 && !self.lines.has(hash) && !key.is_filed {
            let is_spent = self.pause_us > 0;
            if is_spent {
                // What it was given lately is not forgotten before its time.
                key.is_filed = true;
                self.limited.insert((key.spent_us.div_ceil(1000), hash));
            } else {
                self.keys.remove(&hash);
            }
            return was_full;
        }
        self.file(hash)
    }

    /// Lets keys go on whose rate allows it by now. Returns true if a message may go now.
    fn end_limits(&mut self, now_ms: u64) -> bool {
        let (mut has_any, was_full) = (false, self.is_full());
        while let Some((_, hash)) = self.limited.first().copied().filter(|(at, _)| *at <= now_ms) {
            self.limited.pop_first();
            let Some(key) = self.keys.get_mut(&hash) else { continue };
            key.is_filed = false;
            if !self.lines.has(hash) && key.open == 0 {
                self.keys.remove(&hash);
            } else {
                has_any |= self.file(hash);
            }
        }
        has_any || was_full && !self.is_full()
    }

    /// When a key may go on that waits because of its rate.
    pub(crate) fn next_ms(&self) -> u64 {
        self.limited.first().map_or(NEVER, |(at_ms, _)| *at_ms)
    }

    /// Returns true if a key may have nothing more just now.
    pub(crate) fn is_held_up(&self, hash: u64) -> bool {
        let Some(key) = self.keys.get(&hash) else { return false };
        // It waits until its rate is spent, or until it may have a burst again.
        let mut ends = [key.spent_us, key.spent_us.saturating_sub(BURST_US)].into_iter();
        key.open >= self.open_max
            || ends.any(|end_us| self.limited.contains(&(end_us.div_ceil(1000), hash)))
    }

    /// Sets the most messages that its lines list.
    pub(crate) fn limit(&mut self, listed_max: usize) {
        self.lines.listed_max = listed_max;
    }

    /// Frees unused capacity, and returns about the memory that remains.
    pub(super) fn measure(&mut self) -> usize {
        shrink(&mut self.keys);
        self.keys.allocation_size() + self.ring.capacity() * 8 + self.lines.measure()
    }
}

impl Queue {
    /// The message that is handed over next where keys take turns.
    pub(super) fn next_in_turn(&mut self, now_ms: u64, effects: &mut Effects) -> Option<Taken> {
        let mut fair = self.fair.take()?;
        self.search_turns(&mut fair, effects);
        self.sort_by_key(&mut fair, now_ms, effects);
        let (mut next, mut was_full) = (None, fair.is_full());
        for left in (0..STEP_MESSAGES_MAX).rev() {
            if left == 0 {
                self.needs(Need::Turn);
            }
            let Some((hash, position)) = fair.first(now_ms) else {
                let has_found = self.search_turns(&mut fair, effects) | self.search_keys(effects);
                if !has_found && was_full == fair.is_full() {
                    break;
                }
                self.sort_by_key(&mut fair, now_ms, effects);
                was_full = fair.is_full();
                continue;
            };
            let entry = match self.stored.chunks.free_at(position) {
                Next::Entry(entry) => entry,
                Next::Cold(absent) => {
                    self.await_page(&absent, effects);
                    break;
                }
                Next::None => {
                    fair.lines.pop(hash);
                    continue;
                }
            };
            let past = self.past_of(entry.seq);
            let rank = Rank::new(self.conditions_of(position).priority, position);
            if self.may_go((rank, &entry), (&past, now_ms), effects) {
                let (seq, size, attempts) = (entry.seq, entry.size, past.attempts);
                next = Some(Taken { seq, position, size, attempts });
                break;
            }
            fair.lines.pop(hash);
            // A message that has expired passes its key on.
            if self.ready.has_back() {
                self.sort_by_key(&mut fair, now_ms, effects);
            }
        }
        if fair.lines.is_searching() && !self.awaits_page || was_full && !fair.is_full() {
            self.needs(Need::Turn);
        }
        if fair.next_ms() != NEVER {
            self.needs(Need::Timer);
        }
        self.fair = Some(fair);
        next
    }

    /// Like [`Self::search_keys`], for the keys whose turn it is.
    fn search_turns(&mut self, fair: &mut Fair, effects: &mut Effects) -> bool {
        if !fair.lines.is_searching() {
            return false;
        }
        let found = fair.lines.search(&self.stored.chunks);
        let found = found.map_err(|absent| self.await_page(&absent, effects));
        found.map(|keys| keys.into_iter().for_each(|hash| fair.refile(hash))).is_ok()
    }

    /// Sorts what the cursor has next, a step's worth.
    fn sort_by_key(&mut self, fair: &mut Fair, now_ms: u64, effects: &mut Effects) {
        for _ in 0..STEP_MESSAGES_MAX {
            let has_room = !fair.is_full() && !self.keys.is_full();
            let Some((rank, entry)) = self.candidate(has_room, effects) else { return };
            let (past, key) = (self.past_of(entry.seq), self.conditions_of(entry.position).key);
            if self.may_go((rank, &entry), (&past, now_ms), effects) {
                self.block(rank);
                fair.add(key, entry.position);
            }
        }
        // There may be more to sort.
        self.needs(Need::Turn);
    }

    /// A message that was next is handed over.
    pub(super) fn take_turn(&mut self, key: u64, now_ms: u64) {
        if let Some(fair) = &mut self.fair {
            fair.take(key, now_ms);
        }
    }

    /// A message that was handed over is not open any more.
    pub(super) fn end_turn(&mut self, taken: &Taken) {
        if self.fair.as_mut().is_none_or(|fair| fair.ended_early.remove(&taken.position)) {
            return;
        }
        self.end_turn_of(self.conditions_of(taken.position).key);
    }

    pub(super) fn end_turn_of(&mut self, key: u64) {
        if self.fair.as_mut().is_some_and(|fair| fair.close(key)) {
            self.needs(Need::Turn);
        }
    }

    /// Ends the turn of a message that is still unacked.
    pub(super) fn end_turn_early(&mut self, taken: &Taken) {
        self.end_turn(taken);
        if let Some(fair) = &mut self.fair {
            fair.ended_early.insert(taken.position);
        }
    }

    /// Lets keys go on whose rate allows it by now.
    pub(super) fn end_limits(&mut self, now_ms: u64) {
        if self.fair.as_mut().is_some_and(|fair| fair.end_limits(now_ms)) {
            self.needs(Need::Turn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fair(change: impl FnOnce(&mut QueuePolicies)) -> Fair {
        let mut policies = QueuePolicies { fair_share: true, ..QueuePolicies::default() };
        change(&mut policies);
        *Fair::new(&policies).expect("it has turns")
    }

    /// Takes what is next so often; says the keys.
    fn takes(fair: &mut Fair, times: usize, now_ms: u64) -> Vec<u64> {
        let mut taken = Vec::new();
        while taken.len() < times
            && let Some((key, _)) = fair.first(now_ms)
        {
            fair.take(key, now_ms);
            taken.push(key);
        }
        taken
    }

    #[test]
    fn keys_take_turns_by_their_weight() {
        let gold = Conditions::key_of(b"gold");
        let mut fair = fair(|policies| policies.key_weights = Some("gold=3".into()));
        for position in 0..100 {
            fair.add(if position < 90 { gold } else { 7 }, Position(position));
        }
        let gets = [gold, gold, gold, 7, gold, gold, gold, 7];
        assert_eq!(takes(&mut fair, 8, 1), gets);
        assert_eq!(takes(&mut fair, 1000, 1).len(), 92);
        for key in [gold; 90].into_iter().chain([7; 10]) {
            fair.close(key);
        }
        assert!(fair.keys.is_empty() && fair.ring.is_empty() && !fair.lines.has(gold));
    }

    #[test]
    fn a_key_has_no_more_open_than_it_may() {
        let mut fair = fair(|policies| policies.key_concurrency = Some(2));
        (0..9).for_each(|position| fair.add(position % 2, Position(position)));
        assert_eq!(takes(&mut fair, 9, 1), [0, 1, 0, 1]);
        assert!(fair.is_held_up(0) && fair.close(0) && !fair.is_held_up(0));
        assert_eq!(takes(&mut fair, 9, 1), [0]);
    }

    #[test]
    fn a_key_is_given_no_more_than_its_rate() {
        let mut fair = fair(|policies| policies.key_rate = Some(100));
        (0..1000).for_each(|position| fair.add(position % 2, Position(position)));
        let mut taken = 0;
        for tick in 0..40 {
            let now_ms = 1_000_000 + tick * 50;
            fair.end_limits(now_ms);
            let now = takes(&mut fair, 1000, now_ms);
            for key in &now {
                fair.close(*key);
            }
            taken += now.len();
        }
        // Two keys, two seconds, and what they may have at once.
        assert!((390..=425).contains(&taken), "{taken}");
        assert!(fair.next_ms() < NEVER);
        assert!(fair.is_held_up(0) && fair.is_held_up(1) && !fair.is_held_up(2));
    }

    #[test]
    fn weights_are_read() {
        let some = Some(vec![(&b"a=b"[..], 5), (&b"c"[..], 1000)]);
        assert_eq!(weights_in("a=b=5, c=1000"), some);
        for text in ["", "a", "a=0", "a=1001", "=5", "a=5,", "a=x"] {
            assert_eq!(weights_in(text), None, "{text}");
        }
    }
}
