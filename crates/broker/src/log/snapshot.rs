//! Stores snapshots in the WAL. Pages and the parts of a root are frames of the shard's *state
//! lane*.
//!
//! ```text
//!   page   seq = its number in the root    body: as the engine wrote it
//!   root   parts with consecutive seqs     body: left u32 │ stamp u64 │ up to 1 MiB of the root
//!   history   the seq after the root       body: "courhist" │ covers u64 │ unindexed below u64
//!                                                │ as `stats/history.rs` wrote it
//! ```
//!
//! The history is optional, and earlier releases ignore it.
//!
//! A data directory is unusable without its root, so all parts are written twice, in different
//! batches, with the second copy directly after the first. `left` is the number of parts that
//! follow, including the second copy, and its top bit indicates that there are two copies. Any
//! readable part therefore locates the others, and recovery takes each part from an intact copy.
//! Pages need no copy, because they can be rebuilt from the WAL (`rebuild.rs`).
//!
//! `stamp` is the time of the snapshot. The frames are ordinary appends of about 1 MiB, each
//! awaited before the next, so messages never wait behind much snapshot data. A snapshot takes
//! effect once its frames are committed and the origins of both lanes have been advanced. The
//! origin of the data lane moves to the first record that the snapshot does not cover. That of the
//! state lane moves to the first part of the root, which is how recovery finds it. Until then, the
//! previous snapshot remains in effect. Sequence numbers are never reused.

use crate::error::OpenError;
use crate::log::codec;
use crate::stats::history::History;
use courant_engine::{EXTENDED_SNAPSHOT_FORMAT, Engine, Page, Snapshot};
use courant_storage::{FrameMeta, LaneId, OpenBatch, ReadError, Seq, Store};
use std::collections::VecDeque;

/// The size of one part of a root, and the usual size of one append.
const PIECE_BYTES: usize = 1 << 20;
/// The size of the fields that precede the root data in each part.
const PART_FIXED: usize = 4 + 8;
/// The number of copies of a root.
const COPIES: usize = 2;
/// The bit in `left` that indicates two copies. Very old data directories have only one.
const TWICE: u32 = 1 << 31;
/// The most consecutive corrupt parts that are skipped while the number of parts is unknown.
const SEARCH_MAX: u64 = 64;

const HISTORY_MAGIC: &[u8; 8] = b"courhist";

/// The lane of a shard's pages and roots.
pub(crate) fn state_lane(shard: u16) -> LaneId {
    LaneId(0x8000 | shard)
}

fn meta(shard: u16, kind: u8, seq: u64, term: u64) -> FrameMeta {
    let (version, lane) = (codec::VERSION, state_lane(shard));
    FrameMeta { kind, version, critical: true, lane, seq: Seq(seq), term }
}

/// A snapshot that is being written to the WAL.
pub(crate) struct Writing {
    shard: u16,
    term: u64,
    stamp_ms: u64,
    /// The seq of the last record of the data lane that it covers.
    pub(crate) covers: u64,
    snapshot: Snapshot,
    /// The body of the history's frame.
    history: Vec<u8>,
    /// The pages that have not been appended.
    pages: VecDeque<Page>,
    /// The number of all pages, and the seq of the first one or 0.
    all_pages: (usize, u64),
    /// The number of the root's parts that were appended.
    done: usize,
    /// Bytes of what is still to be appended.
    left_bytes: usize,
    /// The size at which an append takes no more pages.
    piece_bytes: usize,
    /// Seq of the first part of the root, known once all pages have their numbers.
    pub(crate) root_seq: u64,
}

impl Writing {
    /// `next_seq` is the next free seq of the state lane, after the pages. It is advanced past the
    /// root. An append of pages takes about half of `in_flight_bytes_max` at most.
    pub(crate) fn new(
        (shard, term, stamp_ms): (u16, u64, u64),
        (mut snapshot, covers): (Snapshot, u64),
        (unindexed_below, events): (u64, &[u8]),
        next_seq: &mut u64,
        in_flight_bytes_max: usize,
    ) -> Self {
        let root_seq = *next_seq;
        let pages_bytes: usize = snapshot.pages.iter().map(Page::size).sum();
        let numbers = [covers, unindexed_below].map(u64::to_le_bytes);
        let history = [HISTORY_MAGIC, numbers.as_flattened(), events].concat();
        let left_bytes = pages_bytes + COPIES * snapshot.root.len() + history.len();
        let pages = VecDeque::from(std::mem::take(&mut snapshot.pages));
        let all_pages = (pages.len(), pages.front().map_or(0, |page| page.number));
        let writing = Self {
            shard,
            term,
            stamp_ms,
            covers,
            snapshot,
            history,
            pages,
            all_pages,
            done: 0,
            left_bytes,
            piece_bytes: (in_flight_bytes_max / 2).clamp(1, PIECE_BYTES),
            root_seq,
        };
        *next_seq += (COPIES * writing.parts()) as u64 + 1;
        writing
    }

    /// Returns the number of parts in one copy of the root.
    fn parts(&self) -> usize {
        self.snapshot.root.len().div_ceil(PIECE_BYTES).max(1)
    }

    /// Returns the number of pages and the size of the root.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.all_pages.0, self.snapshot.root.len())
    }

    /// Bytes of what is still to be appended.
    pub(crate) fn left_bytes(&self) -> u64 {
        self.left_bytes as u64
    }

    /// Returns true if everything was appended.
    pub(crate) fn is_done(&self) -> bool {
        self.done == COPIES * self.parts()
    }

    /// Returns the pages of the next piece. Each has to be merged with its source, if it has one.
    pub(crate) fn next_pages(&mut self) -> impl Iterator<Item = &mut Page> {
        let count = self.piece_len();
        self.pages.iter_mut().take(count)
    }

    fn piece_len(&self) -> usize {
        let mut bytes = 0;
        let fits = |page: &&Page| {
            bytes += page.size();
            bytes - page.size() < self.piece_bytes
        };
        self.pages.iter().take_while(fits).count()
    }

    /// Appends the next piece.
    pub(crate) fn append(&mut self, open: &mut OpenBatch) {
        if self.snapshot.is_extended() {
            open.needs_folder_version(EXTENDED_SNAPSHOT_FORMAT);
        }
        if self.pages.is_empty() {
            return self.append_part(open);
        }
        for page in self.pages.drain(..self.piece_len()) {
            let meta = meta(self.shard, page.kind(), page.number, self.term);
            open.push_with(meta, |_| {}, |out| page.encode(out));
            self.left_bytes -= page.size();
        }
    }

    fn append_part(&mut self, open: &mut OpenBatch) {
        let (part, parts) = (self.done, self.parts());
        let bytes = self.snapshot.root.chunks(PIECE_BYTES).nth(part % parts).unwrap_or_default();
        self.left_bytes -= bytes.len();
        let left = u32::try_from(COPIES * parts - part - 1).unwrap_or(u32::MAX) | TWICE;
        open.push_with(
            meta(self.shard, codec::SNAPSHOT_ROOT, self.root_seq + part as u64, self.term),
            |head| {
                head.extend_from_slice(&u32::try_from(part).unwrap_or(u32::MAX).to_le_bytes());
                head.extend_from_slice(&u32::try_from(parts).unwrap_or(u32::MAX).to_le_bytes());
                head.extend_from_slice(&self.all_pages.1.to_le_bytes());
                head.extend_from_slice(&self.covers.to_le_bytes());
            },
            |body| {
                body.extend_from_slice(&left.to_le_bytes());
                body.extend_from_slice(&self.stamp_ms.to_le_bytes());
                body.extend_from_slice(bytes);
            },
        );
        self.done += 1;
        if self.is_done() {
            let seq = self.root_seq + self.done as u64;
            let meta = meta(self.shard, codec::SNAPSHOT_HISTORY, seq, self.term);
            open.push(FrameMeta { critical: false, ..meta }, &[], &[&self.history]);
            self.left_bytes -= self.history.len();
        }
    }
}

/// Decodes the head of a root part: its index, the number of parts, and the last record that the
/// snapshot covers. The indexes continue through the second copy.
pub(crate) fn part(head: &[u8]) -> Option<(u32, u32, u64)> {
    let (part, rest) = head.split_first_chunk()?;
    let (parts, rest) = rest.split_first_chunk()?;
    let (_first_page, rest) = rest.split_first_chunk::<8>()?;
    let covers = u64::from_le_bytes(*rest.first_chunk()?);
    Some((u32::from_le_bytes(*part), u32::from_le_bytes(*parts), covers))
}

/// A root that was read back.
pub(crate) struct Root {
    pub(crate) bytes: Vec<u8>,
    pub(crate) stamp_ms: u64,
    /// The seq after its last part.
    pub(crate) next_seq: u64,
    /// Whether a part was unreadable and had to be taken from the other copy.
    pub(crate) is_damaged: bool,
}

/// Returns the number of parts per copy and the stamp, according to the `nth` part of the root that
/// starts at the seq `first`.
fn fixed(part: &[u8], first: u64, nth: u64) -> Result<(u64, u64), OpenError> {
    let fixed = part.first_chunk::<PART_FIXED>().ok_or(OpenError::Root { seq: first })?;
    let [a, b, c, d, stamp @ ..] = *fixed;
    let left = u32::from_le_bytes([a, b, c, d]);
    if left & TWICE == 0 {
        return Err(OpenError::Outdated);
    }
    Ok(((nth + 1 + u64::from(left & !TWICE)) / COPIES as u64, u64::from_le_bytes(stamp)))
}

/// Reads the current root, if there is one.
pub(crate) fn read_root(store: &dyn Store, shard: u16) -> Result<Option<Root>, OpenError> {
    let lane = state_lane(shard);
    let origins = store.origins();
    let Some((_, Seq(first))) = origins.into_iter().find(|(of, _)| *of == lane) else {
        return Ok(None);
    };
    let mut part = Vec::new();
    let parts = find_parts(store, lane, first)?;
    let next_seq = first.saturating_add(parts * COPIES as u64);
    let mut root = Root { bytes: Vec::new(), stamp_ms: 0, next_seq, is_damaged: false };
    for nth in 0..parts {
        let mut error = None;
        for nth in [nth, parts + nth] {
            part.clear();
            error = fetch(store, lane, first.saturating_add(nth), &mut part).err();
            let Some(error) = &error else {
                let (count, stamp_ms) = fixed(&part, first, nth)?;
                if count != parts {
                    return Err(OpenError::Root { seq: first });
                }
                root.stamp_ms = stamp_ms;
                root.bytes.extend_from_slice(part.get(PART_FIXED..).unwrap_or_default());
                break;
            };
            root.is_damaged = true;
            tracing::warn!(part = nth, %error, "cannot read a part of the snapshot");
        }
        if let Some(error) = error {
            return Err(OpenError::Snapshot(error));
        }
    }
    Ok(Some(root))
}

/// Reads the frame after a root that covers the records up to `covers`. Returns the seq below which
/// messages may lack their first seq, and the history.
pub(crate) fn read_history(
    store: &dyn Store,
    shard: u16,
    seq: u64,
    covers: u64,
) -> Option<(u64, History)> {
    let mut body = Vec::new();
    fetch(store, state_lane(shard), seq, &mut body).ok()?;
    let rest = body.strip_prefix(HISTORY_MAGIC)?.strip_prefix(&covers.to_le_bytes())?;
    let (unindexed_below, events) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*unindexed_below), History::decode(events).unwrap_or_default()))
}

/// Returns the number of parts per copy, according to the first readable part.
fn find_parts(store: &dyn Store, lane: LaneId, first: u64) -> Result<u64, OpenError> {
    let mut error = None;
    for nth in 0..SEARCH_MAX {
        let mut part = Vec::new();
        match fetch(store, lane, first.saturating_add(nth), &mut part) {
            Ok(()) => return Ok(fixed(&part, first, nth)?.0),
            Err(damage) => error = error.or(Some(damage)),
        }
    }
    Err(error.map_or(OpenError::Root { seq: first }, OpenError::Snapshot))
}

/// Returns the hash of the durable state, reading evicted chunks. Returns 0 if one is unreadable.
pub(crate) fn hash(engine: &Engine, store: &dyn Store, shard: u16) -> u64 {
    let load = |page, into: &mut Vec<u8>| fetch(store, state_lane(shard), page, into);
    engine.hash_with(load).unwrap_or(0)
}

/// Appends a body, from memory if it is there, otherwise from the disk.
pub(crate) fn fetch(
    store: &dyn Store,
    lane: LaneId,
    seq: u64,
    into: &mut Vec<u8>,
) -> Result<(), ReadError> {
    if let Some((batch, at)) = store.cached(lane, Seq(seq)) {
        into.extend_from_slice(batch.body(at));
        return Ok(());
    }
    store.read(lane, Seq(seq), into)
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant_storage::{Batch, Listener, Memory, Poison, Purpose, Ticket, Urgency};
    use std::sync::Arc;

    struct Nobody;

    impl Listener for Nobody {
        fn written(&self, _: Ticket) {}
        fn committed(&self, _: &[Arc<Batch>], _: Ticket) {}
        fn room(&self) {}
        fn poisoned(&self, _: &Poison) {}
    }

    const FIRST: u64 = 10;

    /// A log with those of the two times three parts of a root, each of one byte.
    fn log(top: u32, is_there: impl Fn(u64) -> bool) -> Memory {
        let store = Memory::new();
        store.start(Arc::new(Nobody)).expect("it starts");
        let ticket = store.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            for nth in (0..6).filter(|nth| is_there(*nth)) {
                let left = u32::try_from(5 - nth).expect("few") | top;
                let stamp = 77_u64.to_le_bytes();
                let byte = [b'a' + u8::try_from(nth % 3).expect("few")];
                let parts: [&[u8]; 3] = [&left.to_le_bytes(), &stamp, &byte];
                open.push(meta(0, codec::SNAPSHOT_ROOT, FIRST + nth, 1), &[], &parts);
            }
        });
        let ticket = ticket.expect("taken");
        while store.committed() < ticket {
            std::thread::yield_now();
        }
        store.raise_origins(&[(state_lane(0), Seq(FIRST))]).expect("raised");
        store
    }

    #[test]
    fn every_part_is_taken_from_the_copy_that_is_there() {
        for there in 0..1_u64 << 6 {
            let is_there = |nth: u64| there >> nth & 1 == 1;
            let is_whole = (0..3).all(|nth| is_there(nth) || is_there(nth + 3));
            match read_root(&log(TWICE, is_there), 0) {
                Ok(Some(root)) => {
                    assert!(is_whole, "{there:b}");
                    assert_eq!((root.bytes.as_slice(), root.stamp_ms), (&b"abc"[..], 77));
                    assert_eq!(root.next_seq, FIRST + 6);
                    assert_eq!(root.is_damaged, !(0..3).all(is_there), "{there:b}");
                }
                Err(OpenError::Snapshot(ReadError::NotFound)) => assert!(!is_whole, "{there:b}"),
                other => panic!("{there:b}: {:?}", other.err()),
            }
        }
    }

    #[test]
    fn a_root_that_was_written_once_is_refused() {
        assert!(matches!(read_root(&log(0, |_| true), 0), Err(OpenError::Outdated)));
    }
}
