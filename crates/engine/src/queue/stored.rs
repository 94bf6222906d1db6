//! The part of a queue that is derived from records alone. It is hashed and included in snapshots.
//! A transient queue uses the same structure, but only in memory.

use crate::conditions::Conditions;
use crate::delivery::Attempts;
use crate::name::QueueId;
use crate::queue::chunks::{Chunks, Next, Position};
use crate::queue::page::LoadError;
use crate::queue::retention::Fate;
use crate::record::{Back, SeqRange};
use std::collections::BTreeMap;

/// Messages, and what records say of them.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) chunks: Chunks,
    /// The past of the few messages that came back at least once.
    pub(crate) past: BTreeMap<u64, Past>,
    /// Messages with lower numbers may have been handled before: somebody went back in time.
    pub(crate) suspect_below: u64,
}

/// So many texts of consumers are kept for a message: the last ones.
pub(crate) const NOTES: usize = 3;

/// What became of a message before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Past {
    pub(crate) attempts: Attempts,
    /// Before that nobody gets it again.
    pub(crate) not_before_ms: u64,
    /// Records with what consumers said of it, the last one first; 0 where there is none.
    pub(crate) notes: [u64; NOTES],
}

impl Stored {
    /// Removes every message in ranges of numbers, or keeps it as one that was handled; says how
    /// many there were, and their bytes. Of chunks that are not in memory, those that lie in a
    /// range as a whole.
    pub(crate) fn remove(&mut self, ranges: &[SeqRange], fate: Fate) -> (u64, u64) {
        let (bytes, kept) = (self.chunks.bytes(), self.chunks.retained().1);
        let gone = ranges.iter().map(|range| self.remove_range(*range, fate)).sum();
        match fate {
            Fate::Forgotten => (gone, kept - self.chunks.retained().1),
            Fate::Gone | Fate::Retained => (gone, bytes - self.chunks.bytes()),
        }
    }

    fn remove_range(&mut self, (first, last): SeqRange, fate: Fate) -> u64 {
        let mut gone = 0;
        if first > last {
            return 0;
        }
        if fate != Fate::Gone {
            let changed = self.change_retained((first, last), fate);
            if changed > 0 && !self.past.is_empty() {
                self.past.extract_if(first..=last, |_, _| true).for_each(drop);
            }
            return changed;
        }
        let mut next = self.chunks.at_or_after(first);
        loop {
            match next {
                Next::Entry(entry) if entry.seq <= last => {
                    if let Some((killed, has_later)) = self.chunks.kill_up_to(entry.position, last)
                    {
                        gone += killed;
                        if has_later {
                            break;
                        }
                    } else {
                        self.chunks.kill(entry.position);
                        gone += 1;
                    }
                    next = self.chunks.next(Position(entry.position.0 + 1));
                }
                Next::Cold(absent) => {
                    let dropped = self.chunks.drop_cold(absent.position, (first, last));
                    if dropped == 0 {
                        break;
                    }
                    gone += dropped;
                    next = self.chunks.next(absent.position);
                }
                _ => break,
            }
        }
        if gone > 0 && !self.past.is_empty() {
            self.past.extract_if(first..=last, |_, _| true).for_each(drop);
        }
        gone
    }

    /// Notes what a record says of messages that came back; says how many of them are there. `note`
    /// is its number if it has a text.
    pub(crate) fn note_returned(&mut self, messages: &[Back], note: u64) -> u64 {
        let mut noted = 0;
        for Back { seq, attempts, not_before_ms } in messages {
            if let Some(entry) = self.chunks.get(*seq)
                && !self.chunks.is_retained(entry.position)
            {
                let past = self.past.entry(*seq).or_default();
                past.attempts = past.attempts.highest(*attempts);
                past.not_before_ms = *not_before_ms;
                if note > past.notes[0] {
                    past.notes.rotate_right(1);
                    past.notes[0] = note;
                }
                noted += 1;
            }
        }
        noted
    }

    /// Shows the numbers of messages that were handled and are kept, in order; pages as above.
    pub(crate) fn each_retained<E>(
        &self,
        id: QueueId,
        load: &mut impl FnMut(u64, &mut Vec<u8>) -> Result<(), E>,
        see: &mut dyn FnMut(u64),
    ) -> Result<(), LoadError<E>> {
        for place in self.chunks.places.iter().filter(|place| place.chunk.retained.is_some()) {
            let mut all = Vec::new();
            place.each(id, load, &mut |seq, _, _| all.push(seq))?;
            let each = place.chunk.alive_indexes().zip(all);
            each.filter(|(index, _)| place.chunk.is_retained(*index)).for_each(|(_, seq)| see(seq));
        }
        Ok(())
    }

    /// A record came for which chunks had to stay in memory.
    pub(crate) fn unpin(&mut self) {
        self.chunks.places.iter_mut().for_each(|place| place.chunk.is_pinned = false);
    }

    /// Shows number, size and conditions of every living message in order; pages of cold chunks
    /// come from `load`.
    pub(crate) fn each<E>(
        &self,
        id: QueueId,
        load: &mut impl FnMut(u64, &mut Vec<u8>) -> Result<(), E>,
        see: &mut dyn FnMut(u64, u32, Conditions),
    ) -> Result<(), LoadError<E>> {
        self.chunks.places.iter().try_for_each(|place| place.each(id, load, see))
    }

    /// The page of the cold chunk that may have a message.
    pub(crate) fn page_with(&self, seq: u64, pages: &mut Vec<u64>) {
        if let Next::Cold(absent) = self.chunks.at_or_after(seq)
            && absent.seq_min <= seq
            && pages.last() != Some(&absent.page)
        {
            pages.push(absent.page);
        }
    }

    /// Pages of cold chunks that have some of their numbers in a range, and some not.
    pub(crate) fn pages_cut(&self, (first, last): SeqRange, pages: &mut Vec<u64>) {
        let from = self.chunks.slot_of(first);
        for place in self.chunks.places.range(from.min(self.chunks.places.len())..) {
            if place.base > last {
                break;
            }
            let is_within = first <= place.base && place.last() <= last;
            if place.chunk.is_cold() && !is_within && pages.last() != Some(&place.chunk.page) {
                pages.push(place.chunk.page);
            }
        }
    }
}
