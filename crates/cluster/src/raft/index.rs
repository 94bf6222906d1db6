//! The frames of the Raft log, and the index of its entries in memory.
//!
//! | Kind | Head | Body |
//! | --- | --- | --- |
//! | `0x10` entry | the entry with an empty batch | the end of the batch |
//! | `0x11` part | | an earlier piece of the next entry's batch |
//! | `0x12` truncation | the first index that is removed, as a little-endian `u64` | |
//! | `0x13` state | the vote, the purged position and the checkpoint | |
//!
//! All frames are in lane 0 with consecutive seqs. The last state counts.

use super::record::{Entry, State};
use super::types::LogId;
use bytes::Bytes;
use courant_storage::{Frame, FrameMeta, LaneId, OpenBatch, Seq, Ticket};
use prost::Message;
use std::collections::VecDeque;
use std::ops::Range;

pub(super) const LANE: LaneId = LaneId(0);
const ENTRY: u8 = 0x10;
const PART: u8 = 0x11;
const TRUNCATION: u8 = 0x12;
const STATE: u8 = 0x13;

/// The largest piece of a batch in one frame.
const PART_BYTES: usize = 16 << 20;
/// The size that an entry counts as in addition to its batch. It also limits the index's memory.
pub(super) const ENTRY_BYTES: usize = 4 << 10;

/// An entry in the index.
#[derive(Debug, Clone)]
pub(super) struct Slot {
    /// The entry. Its batch is empty if it is not cached.
    pub(super) entry: Entry,
    /// The frames that hold the batch.
    pub(super) seqs: Range<u64>,
    pub(super) batch_bytes: usize,
    /// The position of the entry's end, counted in the sizes of all entries so far.
    end_bytes: u64,
    ticket: Ticket,
}

impl Slot {
    pub(super) fn id(&self) -> LogId {
        self.entry.id.into()
    }

    fn cached_bytes(&self) -> usize {
        self.entry.batch.as_ref().map_or(0, Bytes::len)
    }

    pub(super) fn is_cached(&self) -> bool {
        self.cached_bytes() == self.batch_bytes
    }
}

/// The contents of the Raft log.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) state: State,
    /// The seq of the frame with the last state.
    state_seq: u64,
    slots: VecDeque<Slot>,
    last_seq: u64,
    /// The entries from this index on may be cached.
    first_cached: u64,
    cached_bytes: usize,
    pub(super) cached_bytes_max: usize,
    /// The first seq and the total size of the parts that precede the next entry.
    parts: Option<(u64, usize)>,
}

impl Index {
    /// Adds a frame during recovery.
    pub(super) fn recover(&mut self, frame: &Frame<'_>) -> Result<(), String> {
        let seq = frame.seq.0;
        self.last_seq = seq;
        let invalid = |error| format!("frame {seq} is invalid: {error}");
        match frame.kind {
            PART => self.parts.get_or_insert((seq, 0)).1 += frame.body_len as usize,
            ENTRY => {
                let entry = Entry::decode(frame.head).map_err(invalid)?;
                let (first, bytes) = self.parts.take().unwrap_or((seq, 0));
                self.push(entry, first..seq + 1, bytes + frame.body_len as usize);
            }
            TRUNCATION => {
                let index = frame.head.try_into().map_err(|_| format!("frame {seq} is invalid"))?;
                self.truncate(u64::from_le_bytes(index));
            }
            STATE => {
                (self.state, self.state_seq) = (State::decode(frame.head).map_err(invalid)?, seq);
                self.forget_purged();
            }
            kind => return Err(format!("frame {seq} has the unknown type {kind:#04x}")),
        }
        Ok(())
    }

    fn put(&mut self, open: &mut OpenBatch, kind: u8, head: &[u8], body: &[u8]) {
        self.last_seq += 1;
        let (lane, seq) = (LANE, Seq(self.last_seq));
        let meta = FrameMeta { kind, version: 0, critical: true, lane, seq, term: 0 };
        open.push(meta, &[head], &[body]);
    }

    /// Writes an entry and adds it. It stays cached at least until [`Self::note_ticket`].
    pub(super) fn put_entry(&mut self, open: &mut OpenBatch, entry: Entry) {
        let (first, batch) = (self.last_seq + 1, entry.batch.clone().unwrap_or_default());
        let mut parts = batch.chunks(PART_BYTES);
        let last = parts.next_back().unwrap_or_default();
        parts.for_each(|part| self.put(open, PART, &[], part));
        let head = Entry { batch: entry.batch.as_ref().map(|_| Bytes::new()), ..entry.clone() };
        self.put(open, ENTRY, &head.encode_to_vec(), last);
        self.push(entry, first..self.last_seq + 1, batch.len());
    }

    /// Writes a truncation, and removes the entries from an index on.
    pub(super) fn put_truncation(&mut self, open: &mut OpenBatch, index: u64) {
        self.put(open, TRUNCATION, &index.to_le_bytes(), &[]);
        self.truncate(index);
    }

    /// Writes the state, and removes the entries that it has purged.
    pub(super) fn put_state(&mut self, open: &mut OpenBatch, stored: &State) {
        self.put(open, STATE, &stored.encode_to_vec(), &[]);
        self.state_seq = self.last_seq;
        self.forget_purged();
    }

    fn push(&mut self, entry: Entry, seqs: Range<u64>, batch_bytes: usize) {
        let index = LogId::from(entry.id).index;
        self.truncate(index);
        if self.slots.back().is_some_and(|last| last.id().index + 1 != index) {
            self.truncate(0);
        }
        let start_bytes = self.slots.back().map_or(0, |last| last.end_bytes);
        let end_bytes = start_bytes + (batch_bytes + ENTRY_BYTES) as u64;
        let slot = Slot { entry, seqs, batch_bytes, end_bytes, ticket: Ticket(u64::MAX) };
        self.cached_bytes += slot.cached_bytes();
        self.first_cached = self.first_cached.min(index);
        self.slots.push_back(slot);
    }

    fn truncate(&mut self, index: u64) {
        while let Some(slot) = self.slots.pop_back_if(|slot| slot.id().index >= index) {
            self.cached_bytes -= slot.cached_bytes();
        }
    }

    fn forget_purged(&mut self) {
        let end = self.purged().map_or(0, |id| id.index + 1);
        while let Some(slot) = self.slots.pop_front_if(|slot| slot.id().index < end) {
            self.cached_bytes -= slot.cached_bytes();
        }
    }

    /// Notes the ticket of the entries that were just written, and drops the oldest batches from
    /// memory if they have been committed.
    pub(super) fn note_ticket(&mut self, ticket: Ticket, committed: Ticket) {
        let new = self.slots.iter_mut().rev().take_while(|slot| slot.ticket.0 == u64::MAX);
        new.for_each(|slot| slot.ticket = ticket);
        let first = self.slots.front().map_or(0, |slot| slot.id().index);
        self.first_cached = self.first_cached.max(first);
        while self.cached_bytes > self.cached_bytes_max
            && let Ok(at) = usize::try_from(self.first_cached - first)
            && let Some(slot) = self.slots.get_mut(at).filter(|slot| slot.ticket <= committed)
        {
            self.cached_bytes -= slot.cached_bytes();
            slot.entry.batch = slot.entry.batch.take().map(|_| Bytes::new());
            self.first_cached += 1;
        }
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.state.purged.map(Into::into)
    }

    pub(super) fn last_id(&self) -> Option<LogId> {
        self.slots.back().map(Slot::id).or(self.purged())
    }

    /// Returns the seq of the first frame that is still needed.
    pub(super) fn origin(&self) -> u64 {
        self.slots.front().map_or(u64::MAX, |slot| slot.seqs.start).min(self.state_seq)
    }

    /// Returns the entries that exist in a range of indexes.
    pub(super) fn slots(&self, range: Range<u64>) -> impl Iterator<Item = &Slot> {
        let first = self.slots.front().map_or(0, |slot| slot.id().index);
        let at = |index: u64| {
            usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX).min(self.slots.len())
        };
        self.slots.range(at(range.start)..at(range.end.max(range.start)))
    }

    /// Returns the number of entries to purge so that the rest takes about `bytes` at most.
    pub(super) fn excess(&self, bytes: u64) -> u64 {
        let end_bytes = self.slots.back().map_or(0, |last| last.end_bytes);
        let at = self.slots.partition_point(|slot| end_bytes - slot.end_bytes > bytes);
        at.checked_sub(1).and_then(|at| self.slots.get(at)).map_or(0, |slot| slot.id().index + 1)
    }
}
