//! Deduplication keys: the first message with each key, for as long as its window lasts.
//!
//! Keys are kept in arrival order, in parts of [`PART_KEYS`]. The oldest part is dropped once all
//! its windows have ended, so the contents follow from records alone. A snapshot writes each full
//! part once, as a page, and recovery reads them all.
//!
//! At [`DEDUP_KEYS_MAX`], the oldest part is dropped early, but only the queues with the most keys
//! lose theirs. The other keys move to the end. The top 16 bits of a hash identify the queue that
//! holds the key, and lookups ignore them.
//!
//! A later entry replaces an earlier one with its key, so an entry without a window frees the key.

use crate::name::QueueId;
use crate::record::UsedKey;
use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashTable};
use std::collections::BTreeMap;
use std::collections::HashSet;
use std::collections::VecDeque;
use std::sync::Arc;

/// Keys of one part.
pub(crate) const PART_KEYS: usize = 1024;
/// The most keys that are remembered.
pub const DEDUP_KEYS_MAX: usize = 1 << 20;

/// Keys that came one after another.
#[derive(Debug, Clone, smart_default::SmartDefault)]
pub(crate) struct Part {
    pub(crate) keys: Arc<Vec<UsedKey>>,
    /// When the last of their windows is over.
    pub(crate) until_ms: u64,
    /// The committed page that has them; 0 if there is none.
    pub(crate) page: u64,
    /// The lowest and the highest seq of its keys.
    #[default((u64::MAX, 0))]
    pub(crate) seqs: (u64, u64),
}

impl Part {
    pub(crate) fn new(keys: Vec<UsedKey>, page: u64) -> Self {
        let mut part = Self { page, ..Self::default() };
        for key in &keys {
            part.cover(key);
        }
        Self { keys: Arc::new(keys), ..part }
    }

    fn cover(&mut self, key: &UsedKey) {
        self.until_ms = self.until_ms.max(key.until_ms);
        self.seqs = (self.seqs.0.min(key.seq), self.seqs.1.max(key.seq));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.keys.len() >= PART_KEYS
    }
}

/// All keys that are remembered, and where each stands.
#[derive(Debug, Default)]
pub(crate) struct UsedKeys {
    pub(crate) parts: VecDeque<Part>,
    /// The place of the first key: places are counted since the first one of all.
    first: u64,
    places: HashTable<u64>,
    /// Keys that were forgotten while they still counted.
    pub(crate) forgotten: u64,
    /// The number of keys of each holder.
    held: BTreeMap<u16, usize>,
}

const HOLDER_SHIFT: u32 = 112;

/// Returns the part of a hash that identifies the key.
pub(crate) fn identity(hash: u128) -> u128 {
    hash & ((1 << HOLDER_SHIFT) - 1)
}

/// Marks a hash with the queue that its key is charged to.
pub(crate) fn held_by(hash: u128, queue: QueueId) -> u128 {
    identity(hash) | u128::from((queue.0 ^ queue.0 >> 16) & 0xffff) << HOLDER_SHIFT
}

fn holder(key: &UsedKey) -> u16 {
    u16::try_from(key.hash >> HOLDER_SHIFT).unwrap_or(0)
}

/// The table takes a part of what is a hash already.
fn short(hash: u128) -> u64 {
    u64::try_from(hash & u128::from(u64::MAX)).unwrap_or(0)
}

/// A key by its place.
fn at(parts: &VecDeque<Part>, first: u64, place: u64) -> Option<&UsedKey> {
    let place = usize::try_from(place.checked_sub(first)?).ok()?;
    parts.get(place / PART_KEYS)?.keys.get(place % PART_KEYS)
}

impl UsedKeys {
    /// The first message with a key that still counts.
    pub(crate) fn find(&self, hash: u128, now_ms: u64) -> Option<u64> {
        self.latest(hash).filter(|key| key.until_ms > now_ms).map(|key| key.seq)
    }

    /// Like [`Self::find`], but a key that has been freed still leads to its last message.
    pub(crate) fn last_use(&self, hash: u128, now_ms: u64) -> Option<u64> {
        if self.latest(hash)?.until_ms > 0 {
            return self.find(hash, now_ms);
        }
        let parts = self.parts.iter().rev().filter(|part| part.until_ms > now_ms);
        let mut all = parts.flat_map(|part| part.keys.iter().rev());
        Some(all.find(|it| identity(it.hash) == identity(hash) && it.until_ms > now_ms)?.seq)
    }

    fn latest(&self, hash: u128) -> Option<&UsedKey> {
        let Self { parts, first, places, .. } = self;
        let is_it = |place: &u64| {
            at(parts, *first, *place).is_some_and(|key| identity(key.hash) == identity(hash))
        };
        at(parts, *first, *places.find(short(hash), is_it)?)
    }

    /// Returns the key that a message has used, while that still counts.
    pub(crate) fn of_message(&self, seq: u64, now_ms: u64) -> Option<u128> {
        let parts = self.parts.iter().filter(|it| (it.seqs.0..=it.seqs.1).contains(&seq));
        let key = parts.flat_map(|it| &*it.keys).find(|it| it.seq == seq)?;
        (self.find(key.hash, now_ms) == Some(seq)).then_some(key.hash)
    }

    /// Remembers a key, and forgets what is over by then. Returns false if it is there already:
    /// numbers rise.
    pub(crate) fn add(&mut self, key: UsedKey, now_ms: u64) -> bool {
        let newest = self.parts.back().and_then(|part| part.keys.last());
        if newest.is_some_and(|newest| newest.seq >= key.seq) {
            return false;
        }
        while self.parts.front().is_some_and(|part| part.is_full() && part.until_ms <= now_ms) {
            self.forget_part();
        }
        if self.parts.len() * PART_KEYS >= DEDUP_KEYS_MAX {
            self.evict(now_ms);
        }
        self.push(key);
        true
    }

    /// Drops the oldest keys of the largest holders until another part fits.
    fn evict(&mut self, now_ms: u64) {
        let least = self.least_evicted();
        let is_large: HashSet<u16, FixedState> =
            self.held.iter().filter(|(_, count)| **count >= least).map(|(it, _)| *it).collect();
        while self.parts.len() * PART_KEYS >= DEDUP_KEYS_MAX
            && let Some(part) = self.forget_part()
        {
            for key in part.keys.iter().filter(|key| key.until_ms > now_ms) {
                if self.latest(key.hash).is_some() {
                    continue;
                }
                if is_large.contains(&holder(key)) {
                    self.forgotten += 1;
                } else {
                    self.push(*key);
                }
            }
        }
    }

    /// Returns the fewest keys that a holder must have to lose some. The holders at or above this
    /// have a quarter of all keys, which limits how often the others are moved.
    fn least_evicted(&self) -> usize {
        let mut counts: Vec<usize> = self.held.values().copied().collect();
        counts.sort_unstable();
        let mut sum = 0;
        counts
            .into_iter()
            .rfind(|count| {
                sum += count;
                sum >= DEDUP_KEYS_MAX / 4
            })
            .unwrap_or(0)
    }

    fn push(&mut self, key: UsedKey) {
        if self.parts.back().is_none_or(Part::is_full) {
            self.parts.push_back(Part::default());
        }
        let before = self.parts.len().saturating_sub(1) * PART_KEYS;
        let Some(last) = self.parts.back_mut() else { return };
        let place = self.first + (before + last.keys.len()) as u64;
        Arc::make_mut(&mut last.keys).push(key);
        last.cover(&key);
        self.note(&key, place);
    }

    /// Returns each part with the place of its first key, which never changes.
    pub(crate) fn placed_parts(&self) -> impl Iterator<Item = (u64, &Part)> {
        (self.first..).step_by(PART_KEYS).zip(&self.parts)
    }

    /// Takes a part from a snapshot.
    pub(crate) fn adopt(&mut self, part: Part) {
        let place = self.first + (self.parts.len() * PART_KEYS) as u64;
        let keys = Arc::clone(&part.keys);
        self.parts.push_back(part);
        for (nth, key) in (0..).zip(&*keys) {
            self.note(key, place + nth);
        }
    }

    /// Records the pages of the parts that begin at these places.
    pub(crate) fn note_pages(&mut self, pages: &[(u64, u64)]) {
        for (place, page) in pages {
            let index = place.checked_sub(self.first).and_then(|it| usize::try_from(it).ok());
            if let Some(part) = index.and_then(|index| self.parts.get_mut(index / PART_KEYS)) {
                part.page = *page;
            }
        }
    }

    /// Fills a part whose page was read. Returns false if nobody needs it, or it has not what it
    /// should.
    pub(crate) fn fill(&mut self, page: u64, keys: Vec<UsedKey>) -> bool {
        let is_it = |part: &Part| part.page == page && part.keys.is_empty();
        let Some(nth) = self.parts.iter().position(is_it) else { return false };
        let filled = Part::new(keys, page);
        if !filled.is_full() || filled.until_ms != self.parts[nth].until_ms {
            return false;
        }
        let keys = Arc::clone(&filled.keys);
        self.parts[nth] = filled;
        let place = self.first + (nth * PART_KEYS) as u64;
        for (nth, key) in (0..).zip(&*keys) {
            self.note(key, place + nth);
        }
        true
    }

    /// Goes on without the parts that were not filled.
    pub(crate) fn forget_missing(&mut self) {
        if self.parts.iter().all(|part| !part.keys.is_empty()) {
            return;
        }
        let parts = std::mem::take(self).parts;
        parts.into_iter().filter(|part| !part.keys.is_empty()).for_each(|part| self.adopt(part));
    }

    /// Notes where a key stands. It takes the place of one that is over.
    fn note(&mut self, key: &UsedKey, place: u64) {
        *self.held.entry(holder(key)).or_default() += 1;
        let Self { parts, first, places, .. } = self;
        let hash_of = |place: &u64| at(parts, *first, *place).map_or(0, |key| short(key.hash));
        let is_it = |other: &u64| {
            at(parts, *first, *other).is_some_and(|it| identity(it.hash) == identity(key.hash))
        };
        match places.find_mut(short(key.hash), is_it) {
            // Parts are filled in any order.
            Some(there) => *there = place.max(*there),
            None => {
                places.insert_unique(short(key.hash), place, hash_of);
            }
        }
    }

    fn forget_part(&mut self) -> Option<Part> {
        let part = self.parts.pop_front()?;
        for (place, key) in (self.first..).zip(&*part.keys) {
            if let Some(count) = self.held.get_mut(&holder(key)) {
                *count -= 1;
            }
            let entry = self.places.find_entry(short(key.hash), |other| *other == place);
            if let Ok(entry) = entry {
                entry.remove();
            }
        }
        self.first += PART_KEYS as u64;
        Some(part)
    }
}

/// Keys of messages that no record says anything of.
#[derive(Debug, Default)]
pub(crate) struct LooseKeys {
    /// Those whose record is on its way.
    pub(crate) in_flight: HashMap<u128, u64, FixedState>,
    /// Those of messages that went into transient queues only.
    pub(crate) transient: UsedKeys,
}

impl LooseKeys {
    /// The record about a key came.
    pub(crate) fn arrived(&mut self, key: &UsedKey) {
        if self.in_flight.get(&identity(key.hash)) == Some(&key.seq) {
            self.in_flight.remove(&identity(key.hash));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(
            if crate::model::soak_seed().is_some() { 256 } else { 16 }
        ))]

        /// Against a map that forgets nothing.
        #[test]
        fn the_first_message_is_known_until_its_window_is_over(
            steps in prop::collection::vec((0u64..3000, 0u64..20, 1u64..5000), 1..9000),
        ) {
            let (mut keys, mut model) = (UsedKeys::default(), BTreeMap::new());
            let (mut now_ms, mut seq) = (1, 0);
            for (name, pause, window) in steps {
                now_ms += pause;
                let hash = u128::from(name) << 64 | u128::from(name % 7);
                let known = model.get(&hash).filter(|(_, until_ms)| *until_ms > now_ms);
                prop_assert_eq!(keys.find(hash, now_ms), known.map(|(seq, _)| *seq));
                if known.is_none() {
                    seq += 1;
                    let key = UsedKey { hash, seq, until_ms: now_ms + window };
                    prop_assert!(keys.add(key, now_ms));
                    prop_assert!(!keys.add(key, now_ms));
                    model.insert(hash, (seq, now_ms + window));
                }
            }
            prop_assert!(keys.parts.len() <= 9);
            prop_assert_eq!(keys.forgotten, 0);
            let mut again = UsedKeys::default();
            keys.parts.iter().cloned().for_each(|part| again.adopt(part));
            for hash in model.keys() {
                prop_assert_eq!(keys.find(*hash, now_ms), again.find(*hash, now_ms));
            }
        }
    }

    #[test]
    fn beyond_the_most_the_oldest_are_forgotten() {
        let mut keys = UsedKeys::default();
        for seq in 1..=(DEDUP_KEYS_MAX + PART_KEYS) as u64 {
            keys.add(UsedKey { hash: seq.into(), seq, until_ms: u64::MAX }, 1);
        }
        assert_eq!(keys.find(1, 1), None);
        assert_eq!(keys.find(DEDUP_KEYS_MAX as u128, 1), Some(DEDUP_KEYS_MAX as u64));
        assert!(keys.forgotten > 0 && keys.parts.len() * PART_KEYS <= DEDUP_KEYS_MAX);
    }

    #[test]
    fn at_the_limit_only_the_largest_holder_loses_keys() {
        let hash = |seq: u64| u128::from(seq.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut keys = UsedKeys::default();
        let last = DEDUP_KEYS_MAX as u64 + 5000;
        for seq in 1..=last {
            let queue = QueueId(if seq % 1000 == 1 { 1 } else { 2 });
            assert!(keys.add(UsedKey { hash: held_by(hash(seq), queue), seq, until_ms: 10 }, 0));
        }
        assert!((1..=last).step_by(1000).all(|seq| keys.find(hash(seq), 0) == Some(seq)));
        assert_eq!((keys.find(hash(2), 0), keys.find(hash(last), 0)), (None, Some(last)));
        let kept: usize = keys.parts.iter().map(|part| part.keys.len()).sum();
        assert!(kept <= DEDUP_KEYS_MAX && keys.forgotten + kept as u64 == last);
    }
}
