//! The messages that wait for their ordering keys, in one line per key.
//!
//! Only the front of each line is listed in memory. Its *rest* is a range of positions, in which
//! the blocked messages with that key are the line's. When a line has used up its list, a search
//! goes through the chunks and refills the lists of all lines whose rest it covers.

use super::chunk::states::StateSet;
use super::chunks::{Absent, Chunks, Next, Position, split};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::{BTreeSet, VecDeque};

/// The most listed positions of a queue, until the broker sets another limit.
const LISTED_DEFAULT: usize = 1 << 16;
/// A line can always list this many.
const LISTED_MIN: usize = 2;
/// One line lists at most this part of the limit, so that a stuck key leaves room for the others.
const LINES_MIN: usize = 16;

#[derive(Debug, Default)]
struct Line {
    listed: VecDeque<Position>,
    rest: Option<Rest>,
}

/// The unlisted part of a line, which follows the listed part.
#[derive(Debug, Clone, Copy)]
struct Rest {
    first: Position,
    last: Position,
    /// The search that has passed one of these messages without listing it.
    missed_by: u64,
}

/// The first message of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Front {
    At(Position),
    /// The search has to find it.
    Sought,
    Empty,
}

/// One pass through the chunks. It pauses while no line needs it.
#[derive(Debug, Default)]
struct Search {
    /// It is 0 before the first search, which therefore covers no rest.
    number: u64,
    start: Position,
    at: Position,
    /// No rest of `keys` ended after this position when they were last checked.
    until: Position,
    /// The keys that this search has to refill, and those that need another one.
    keys: BTreeSet<u64>,
    later_keys: BTreeSet<u64>,
}

impl Search {
    fn covers(&self, rest: &Rest) -> bool {
        rest.first >= self.start && rest.missed_by != self.number
    }
}

#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Lines {
    all: HashMap<u64, Line, FixedState>,
    listed: usize,
    #[default(LISTED_DEFAULT)]
    pub(crate) listed_max: usize,
    search: Search,
}

impl Lines {
    pub(crate) fn has(&self, key: u64) -> bool {
        self.all.contains_key(&key)
    }

    /// Returns true if a message of the line may be older than this one.
    pub(crate) fn is_ahead_of(&self, key: u64, position: Position) -> bool {
        let first = |line: &Line| line.listed.front().copied().or(line.rest.map(|it| it.first));
        self.all.get(&key).and_then(first).is_some_and(|first| first <= position)
    }

    /// Adds a message, unless it is in the line. The caller marks it as blocked.
    pub(crate) fn push(&mut self, key: u64, mut position: Position) {
        let line = self.all.entry(key).or_default();
        if line.rest.is_none_or(|rest| position < rest.first) {
            let Err(at) = line.listed.binary_search(&position) else { return };
            let has_room = has_room(line, self.listed, self.listed_max);
            line.listed.insert(at, position);
            if has_room {
                self.listed += 1;
                return;
            }
            position = line.listed.pop_back().unwrap_or(position);
        }
        let rest = line.rest.get_or_insert(Rest { first: position, last: position, missed_by: 0 });
        (rest.first, rest.last) = (rest.first.min(position), rest.last.max(position));
        let search = &mut self.search;
        if position < search.at {
            rest.missed_by = search.number;
            search.later_keys.extend(search.keys.take(&key));
        }
    }

    /// Returns the first message of a line, or starts the search for it.
    pub(crate) fn front(&mut self, key: u64) -> Front {
        match self.all.get(&key).map(|line| (line.listed.front(), line.rest)) {
            Some((Some(position), _)) => Front::At(*position),
            Some((None, Some(rest))) => {
                let covers = self.search.covers(&rest);
                let Search { keys, later_keys, .. } = &mut self.search;
                if covers { keys } else { later_keys }.insert(key);
                Front::Sought
            }
            _ => Front::Empty,
        }
    }

    pub(crate) fn pop(&mut self, key: u64) {
        let Some(line) = self.all.get_mut(&key) else { return };
        self.listed -= usize::from(line.listed.pop_front().is_some());
        if line.listed.is_empty() && line.rest.is_none() {
            self.all.remove(&key);
        } else if line.listed.len() < line.listed.capacity() / 4 {
            line.listed.shrink_to(line.listed.len() * 2 + LISTED_MIN);
        }
    }

    #[inline]
    pub(crate) fn is_searching(&self) -> bool {
        !self.search.keys.is_empty() || !self.search.later_keys.is_empty()
    }

    /// Searches one chunk. Returns the sought keys whose fronts are now known, or the message whose
    /// page has to be loaded first.
    pub(crate) fn search(&mut self, chunks: &Chunks) -> Result<Vec<u64>, Absent> {
        let mut found = Vec::new();
        if self.search.keys.is_empty() {
            self.restart_search();
        }
        let next = chunks.next_in(&StateSet::BLOCKED, self.search.at);
        if let Some(position) = next.position().filter(|it| self.is_after_all_rests(*it)) {
            return Ok(self.end_search(position));
        }
        let (number, from) = match next {
            Next::Entry(entry) => split(entry.position),
            Next::Cold(absent) => {
                self.search.at = absent.position;
                return Err(absent);
            }
            Next::None => return Ok(self.end_search(chunks.end())),
        };
        let Some(chunk) = chunks.place(number).map(|place| &*place.chunk) else { return Ok(found) };
        let mut next = Some(from);
        while let Some(index) = next.filter(|index| chunk.entry(*index).is_some()) {
            let (key, position) = (chunk.conditions(index).key, Position::of(number, index));
            if self.list(key, position) && !self.search.keys.is_empty() {
                found.extend(self.search.keys.take(&key));
            }
            self.search.at = position.after();
            next = chunk.next(&StateSet::BLOCKED, index + 1);
        }
        Ok(found)
    }

    /// Returns true if the rests of all sought keys end before a position.
    fn is_after_all_rests(&mut self, position: Position) -> bool {
        let Search { keys, until, .. } = &mut self.search;
        if position > *until {
            let lasts = keys.iter().filter_map(|key| Some(self.all.get(key)?.rest?.last));
            *until = lasts.max().unwrap_or_default();
        }
        position > *until
    }

    fn restart_search(&mut self) {
        let keys = std::mem::take(&mut self.search.later_keys);
        let firsts = keys.iter().filter_map(|key| Some(self.all.get(key)?.rest?.first));
        let (start, number) = (firsts.min().unwrap_or(self.search.at), self.search.number + 1);
        self.search = Search { number, start, at: start, keys, ..Search::default() };
    }

    /// Lists a message that the search has found. Returns false if it is not the next of a rest.
    fn list(&mut self, key: u64, position: Position) -> bool {
        let Some(line) = self.all.get_mut(&key) else { return false };
        let has_room = has_room(line, self.listed, self.listed_max);
        let is_next = |rest: &&mut Rest| self.search.covers(rest) && rest.first <= position;
        let Some(rest) = line.rest.as_mut().filter(is_next) else { return false };
        if has_room {
            rest.first = position.after();
            line.rest.take_if(|rest| rest.last <= position);
            line.listed.push_back(position);
            self.listed += 1;
        } else {
            (rest.first, rest.missed_by) = (position, self.search.number);
        }
        true
    }

    /// Drops the rests in which the search has found nothing, because their messages have left.
    fn end_search(&mut self, end: Position) -> Vec<u64> {
        self.search.at = end;
        let keys: Vec<u64> = std::mem::take(&mut self.search.keys).into_iter().collect();
        for key in &keys {
            let Some(line) = self.all.get_mut(key) else { continue };
            line.rest.take_if(|rest| self.search.covers(rest));
            if line.listed.is_empty() && line.rest.is_none() {
                self.all.remove(key);
            }
        }
        keys
    }

    pub(crate) fn clear(&mut self) {
        *self = Self { listed_max: self.listed_max, ..Self::default() };
    }

    /// Frees unused capacity, and returns about the memory that remains.
    pub(crate) fn measure(&mut self) -> usize {
        shrink(&mut self.all);
        let sought = self.search.keys.len() + self.search.later_keys.len();
        self.all.allocation_size() + (self.listed + sought + self.all.len() * LISTED_MIN) * 12
    }
}

fn has_room(line: &Line, listed: usize, listed_max: usize) -> bool {
    line.listed.len() < LISTED_MIN
        || listed < listed_max && line.listed.len() < listed_max / LINES_MIN
}

/// Frees the capacity of a table that is mostly empty.
pub(super) fn shrink<T>(table: &mut HashMap<u64, T, FixedState>) {
    if table.len() < table.capacity() / 4 {
        table.shrink_to(table.len() * 2);
    }
}
