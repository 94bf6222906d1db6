//! The state of each entry of a chunk. It stays in memory when the entries leave.

use crate::limits::CHUNK_ENTRIES;
use std::ops::Range;

const WORDS: usize = CHUNK_ENTRIES / 64;
/// The most runs of the packed form. More would save too little.
const RUNS_MAX: usize = WORDS * 10;

/// One bit for each entry.
pub(crate) type Bits = [u64; WORDS];
/// The three bits of each state, for 64 entries at a time.
type Planes = [[u64; 3]; WORDS];

/// The state of a message in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum State {
    Ready = 0,
    /// It is unacked, or it is leaving the queue and its record is not applied yet.
    Held = 1,
    Delayed = 2,
    /// It is a dead letter that waits behind too many others.
    Dead = 3,
    /// It waits in the line of its ordering key.
    Blocked = 4,
    /// It is retained, and the record that removes it is not applied yet.
    Forgetting = 5,
    Retained = 6,
    Gone = 7,
}

impl State {
    fn from_bits(bits: u64) -> Self {
        match bits & 7 {
            0 => Self::Ready,
            1 => Self::Held,
            2 => Self::Delayed,
            3 => Self::Dead,
            4 => Self::Blocked,
            5 => Self::Forgetting,
            6 => Self::Retained,
            _ => Self::Gone,
        }
    }
}

/// A set of states. Each of them has a word of ones.
#[derive(Debug)]
pub(crate) struct StateSet([u64; 8]);

impl StateSet {
    pub(crate) const READY: Self = Self::of(&[State::Ready]);
    pub(crate) const DELAYED: Self = Self::of(&[State::Delayed]);
    pub(crate) const READY_OR_DELAYED: Self = Self::of(&[State::Ready, State::Delayed]);
    pub(crate) const READY_OR_BLOCKED: Self = Self::of(&[State::Ready, State::Blocked]);
    pub(crate) const BLOCKED: Self = Self::of(&[State::Blocked]);
    pub(crate) const DEAD: Self = Self::of(&[State::Dead]);
    /// The messages that wait for a consumer, now or later.
    pub(crate) const FREE: Self = Self::of(&[State::Ready, State::Delayed, State::Blocked]);
    pub(crate) const RETAINED: Self = Self::of(&[State::Retained, State::Forgetting]);
    /// The retained messages that are not being removed.
    pub(crate) const STAYING: Self = Self::of(&[State::Retained]);
    pub(crate) const UNHANDLED: Self =
        Self::without(&[State::Retained, State::Forgetting, State::Gone]);
    pub(crate) const ALIVE: Self = Self::without(&[State::Gone]);

    const fn of(states: &[State]) -> Self {
        Self::toggled([0; 8], states)
    }

    const fn without(states: &[State]) -> Self {
        Self::toggled([u64::MAX; 8], states)
    }

    const fn toggled(mut words: [u64; 8], mut states: &[State]) -> Self {
        while let [state, rest @ ..] = states {
            words[*state as usize] ^= u64::MAX;
            states = rest;
        }
        Self(words)
    }

    #[inline]
    pub(crate) fn contains(&self, state: State) -> bool {
        self.0[state as usize] != 0
    }

    /// Returns a bit for each of 64 entries that is in the set. For a constant set, the compiler
    /// reduces this to a few instructions.
    #[inline]
    fn members(&self, &[a, b, c]: &[u64; 3]) -> u64 {
        let set = &self.0;
        let low = (set[0] & !a | set[1] & a) & !b | (set[2] & !a | set[3] & a) & b;
        let high = (set[4] & !a | set[5] & a) & !b | (set[6] & !a | set[7] & a) & b;
        low & !c | high & c
    }
}

/// The states of a chunk's entries. The indexes after its last entry count as ready, so an append
/// changes nothing here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum States {
    /// The indexes at which the state changes, each times 8 plus the new state.
    Packed(Box<[u16]>),
    Planes(Box<Planes>),
}

impl Default for States {
    fn default() -> Self {
        Self::Packed(Box::default())
    }
}

impl States {
    #[inline]
    pub(crate) fn get(&self, index: usize) -> State {
        match self {
            Self::Planes(planes) => state_in(planes, index),
            Self::Packed(runs) => packed_state(runs, index).0,
        }
    }

    #[inline]
    pub(crate) fn set(&mut self, index: usize, state: State) {
        put(&mut self.planes()[index / 64 % WORDS], 1 << (index % 64), state);
    }

    /// Returns the first index in a range whose state is in a set.
    #[expect(clippy::inline_always, reason = "the set is a constant at each call")]
    #[inline(always)]
    pub(crate) fn next(&self, set: &StateSet, range: Range<usize>) -> Option<usize> {
        let planes = match self {
            Self::Planes(planes) => planes,
            Self::Packed(runs) => return next_packed(runs, set, range),
        };
        let (mut word, mut mask) = (range.start / 64, u64::MAX << (range.start % 64));
        while word * 64 < range.end {
            let members = set.members(planes.get(word)?) & mask;
            if members != 0 {
                let index = word * 64 + members.trailing_zeros() as usize;
                return (index < range.end).then_some(index);
            }
            (word, mask) = (word + 1, u64::MAX);
        }
        None
    }

    /// Visits the entries of a set from an index on, until `visit` returns false. Each of them for
    /// which it has returned true gets the new state.
    #[inline]
    pub(crate) fn change_while(
        &mut self,
        (set, from): (&StateSet, usize),
        state: State,
        mut visit: impl FnMut(usize) -> bool,
    ) {
        let mut mask = u64::MAX << (from % 64);
        for (word, planes) in self.planes().iter_mut().enumerate().skip(from / 64) {
            let members = set.members(planes) & mask;
            let mut left = members;
            while left != 0 && visit(word * 64 + left.trailing_zeros() as usize) {
                left &= left - 1;
            }
            put(planes, members ^ left, state);
            if left != 0 {
                return;
            }
            mask = u64::MAX;
        }
    }

    /// Returns the members of a set among the first `len` entries.
    pub(crate) fn bits(&self, set: &StateSet, len: usize) -> Bits {
        let member_bits = |planes: &Planes| {
            std::array::from_fn(|word| set.members(&planes[word]) & below(len, word))
        };
        match self {
            Self::Planes(planes) => member_bits(planes),
            Self::Packed(runs) => member_bits(&unpack(runs)),
        }
    }

    /// Gives a state to the entries whose bits are set.
    pub(crate) fn set_all(&mut self, bits: &Bits, state: State) {
        if bits.iter().any(|word| *word != 0) {
            self.planes().iter_mut().zip(bits).for_each(|(planes, bits)| put(planes, *bits, state));
        }
    }

    /// Changes to the packed form, if that is smaller.
    pub(crate) fn pack(&mut self) {
        let Self::Planes(planes) = self else { return };
        let changes: Bits = std::array::from_fn(|word| {
            let before = word.checked_sub(1).map_or([0; 3], |word| planes[word]);
            let each = planes[word].iter().zip(before);
            each.fold(0, |all, (bits, before)| all | bits ^ (bits << 1 | before >> 63))
        });
        if count_bits(&changes) as usize <= RUNS_MAX {
            let run =
                |index| u16::try_from(index * 8).unwrap_or(0) | state_in(planes, index) as u16;
            *self = Self::Packed(set_bits(&changes).map(run).collect());
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Packed(runs) => size_of_val(&**runs),
            Self::Planes(_) => size_of::<Planes>(),
        }
    }

    #[inline]
    fn planes(&mut self) -> &mut Planes {
        loop {
            match self {
                Self::Planes(planes) => return planes,
                Self::Packed(_) => self.expand(),
            }
        }
    }

    #[cold]
    fn expand(&mut self) {
        if let Self::Packed(runs) = self {
            *self = Self::Planes(Box::new(unpack(runs)));
        }
    }
}

#[inline]
fn state_in(planes: &Planes, index: usize) -> State {
    let ([a, b, c], bit) = (planes[index / 64 % WORDS], index % 64);
    State::from_bits(a >> bit & 1 | (b >> bit & 1) << 1 | (c >> bit & 1) << 2)
}

#[inline]
fn put([a, b, c]: &mut [u64; 3], bits: u64, state: State) {
    *a = if state as u8 & 1 == 0 { *a & !bits } else { *a | bits };
    *b = if state as u8 & 2 == 0 { *b & !bits } else { *b | bits };
    *c = if state as u8 & 4 == 0 { *c & !bits } else { *c | bits };
}

/// Returns the state at an index, and the runs after it.
fn packed_state(runs: &[u16], index: usize) -> (State, &[u16]) {
    let (before, after) = runs.split_at(runs.partition_point(|run| usize::from(run / 8) <= index));
    (before.last().map_or(State::Ready, |run| State::from_bits((*run).into())), after)
}

fn next_packed(runs: &[u16], set: &StateSet, range: Range<usize>) -> Option<usize> {
    let (state, later) = packed_state(runs, range.start);
    let index = if set.contains(state) {
        range.start
    } else {
        let run = later.iter().find(|run| set.contains(State::from_bits((**run).into())))?;
        usize::from(run / 8)
    };
    (index < range.end).then_some(index)
}

fn unpack(runs: &[u16]) -> Planes {
    let mut planes = [[0; 3]; WORDS];
    let ends = runs.iter().skip(1).map(|run| usize::from(run / 8)).chain([CHUNK_ENTRIES]);
    for (run, end) in runs.iter().zip(ends) {
        let (start, state) = (usize::from(run / 8), State::from_bits((*run).into()));
        for (word, planes) in planes.iter_mut().enumerate().take(end.div_ceil(64)).skip(start / 64)
        {
            put(planes, below(end, word) & !below(start, word), state);
        }
    }
    planes
}

/// Returns one word of the bitmap of all indexes below `len`.
fn below(len: usize, word: usize) -> u64 {
    match len.saturating_sub(word * 64) {
        64.. => u64::MAX,
        count => (1 << count) - 1,
    }
}

/// Returns the bitmap of all indexes below `len`.
pub(crate) fn first_bits(len: usize) -> Bits {
    std::array::from_fn(|word| below(len, word))
}

pub(crate) fn count_bits(bits: &Bits) -> u32 {
    bits.iter().map(|word| word.count_ones()).sum()
}

/// Returns the indexes of the bits that are set, in ascending order.
pub(crate) fn set_bits(bits: &Bits) -> impl Iterator<Item = usize> + use<> {
    let (mut bits, mut word) = (*bits, 0);
    std::iter::from_fn(move || {
        while *bits.get(word)? == 0 {
            word += 1;
        }
        let index = word * 64 + bits[word].trailing_zeros() as usize;
        bits[word] &= bits[word] - 1;
        Some(index)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn both_forms_agree_with_a_list(
            runs in prop::collection::vec((0..CHUNK_ENTRIES, 1..90_usize, 0..8_u64), 0..30),
            (from, len) in (0..=CHUNK_ENTRIES, 0..=CHUNK_ENTRIES),
        ) {
            let (mut states, mut model) = (States::default(), [State::Ready; CHUNK_ENTRIES]);
            for (start, count, state) in runs {
                for (index, expected) in model.iter_mut().enumerate().skip(start).take(count) {
                    *expected = State::from_bits(state);
                    states.set(index, *expected);
                }
                if count % 3 == 0 {
                    states.pack();
                }
            }
            prop_assert!((0..CHUNK_ENTRIES).all(|index| states.get(index) == model[index]));
            for set in [StateSet::READY, StateSet::FREE, StateSet::RETAINED, StateSet::ALIVE] {
                let members = (0..len).filter(|index| set.contains(model[*index]));
                let next = members.clone().find(|index| *index >= from);
                prop_assert_eq!(states.next(&set, from..len), next);
                prop_assert!(set_bits(&states.bits(&set, len)).eq(members));
            }
        }
    }
}
