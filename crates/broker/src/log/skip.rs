//! Keeps the message numbers of a new or restored store apart from those of the one it replaces.
//!
//! Each run of a broker takes the next block of numbers, so a restored store would take the same
//! blocks as its original did after the backup. To prevent that, it gets the opening record of an
//! empty run in a much later block. Every storage format has this record.

use crate::clock::Clocks;
use crate::limits::SHARD;
use crate::log::codec::{self, Form};
use crate::platform::threads;
use courant_engine::Record;
use courant_engine::limits::SEQ_BLOCK;
use courant_engine::partition::first_seq;
use courant_storage::{
    FrameMeta, LaneId, Listener, OpenBatch, Poison, Purpose, Recovered, Seq, Store, Urgency, Wal,
    WalOptions,
};
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The original is assumed to start at most once in this interval, on average.
const START_INTERVAL_MS: u64 = 1_000;
/// The blocks that are skipped even if the clock shows that no time has passed.
const BLOCKS_MIN: u64 = 1 << 12;
/// The limit on the random part of a skip, which separates restores of the same backup.
const RANDOM_BLOCKS_MAX: u64 = 1 << 20;
/// The blocks in which a new store starts. Their IDs have one length, and stay below 2^53.
const FIRST_BLOCKS: Range<u64> = (1 << 18)..(5 << 18);
/// The first block whose numbers do not fit into a signed 64-bit integer, as SQL needs them to.
const BLOCKS_END: u64 = (1 << 63) / SEQ_BLOCK;
/// Each part of a skip takes at most the remaining blocks divided by this, so they never run out.
const SHARES: u64 = 64;
/// The size of a segment for the record. The broker extends it to its own segment size.
const SEGMENT_BYTES: u64 = 1 << 20;
/// The polling interval while waiting for the commit.
const POLL: Duration = Duration::from_millis(1);

/// Records the failure of a WAL that is written without a broker.
#[derive(Default)]
pub(crate) struct Failure(OnceLock<Poison>);

impl Failure {
    pub(crate) fn cause(&self) -> Option<&Poison> {
        self.0.get()
    }
}

impl Listener for Failure {
    fn delayed(&self, cause: &Poison) {
        self.poisoned(cause);
    }

    fn poisoned(&self, cause: &Poison) {
        let _ = self.0.set(cause.clone());
    }
}

/// The opening record that skips the numbers.
pub(crate) struct Skip {
    term: u64,
    block: u64,
}

impl Skip {
    /// Chooses the block for a store whose last record is `last_seq`, and which was separated from
    /// its original no earlier than the wall-clock time `since_ms`.
    /// With `shard`, the block comes from that shard's range.
    pub(crate) fn new(
        shard: Option<u16>,
        last_seq: u64,
        term: u64,
        since_ms: Option<u64>,
    ) -> io::Result<Self> {
        let now_ms = (Clocks::of_machine().wall_ms)();
        let age_ms = now_ms.saturating_sub(since_ms.unwrap_or(now_ms));
        let blocks = blocks_of(shard);
        let last = blocks.start.max(last_seq / SEQ_BLOCK);
        Ok(Self { term, block: target(last..blocks.end, age_ms, random()?) })
    }

    /// Writes the record into an open batch.
    pub(crate) fn put(&self, open: &mut OpenBatch) {
        let Self { term, block } = *self;
        let record = Record::Opened { term, block };
        let Form { kind, version, folder } = Form::of(&record);
        let (lane, seq) = (LaneId(SHARD), Seq(block.saturating_mul(SEQ_BLOCK)));
        open.needs_folder_version(folder);
        let meta = FrameMeta { kind, version, critical: true, lane, seq, term };
        open.push_with(meta, |out| codec::encode(&record, out), |_| ());
    }
}

/// Returns the block in which a new store starts. It is random, so that a consumer that remembers
/// the IDs of an earlier store does not take new messages for duplicates.
pub(crate) fn first_block(shard: Option<u16>) -> io::Result<u64> {
    let offset = FIRST_BLOCKS.start + random()? % (FIRST_BLOCKS.end - FIRST_BLOCKS.start);
    Ok(blocks_of(shard).start + offset)
}

pub(crate) fn random() -> io::Result<u64> {
    getrandom::u64().map_err(|error| io::Error::other(error.to_string()))
}

/// Returns the blocks of one of several shards, or of a store that is the only shard.
fn blocks_of(shard: Option<u16>) -> Range<u64> {
    shard.map_or(0..BLOCKS_END, |it| first_seq(it) / SEQ_BLOCK..first_seq(it + 1) / SEQ_BLOCK)
}

/// Returns the block to skip to. The range starts with the last block that the store has used.
fn target(Range { start: last, end }: Range<u64>, age_ms: u64, random: u64) -> u64 {
    let share = end.saturating_sub(last) / SHARES;
    let starts = (BLOCKS_MIN + age_ms / START_INTERVAL_MS).min(share);
    last + 1 + starts + random % RANDOM_BLOCKS_MAX.min(share).max(1)
}

/// Returns the options for a WAL that is opened only for [`append`].
pub(crate) fn wal_options() -> WalOptions {
    WalOptions { segment_bytes: SEGMENT_BYTES, fill_ahead_bytes: 0, ..WalOptions::default() }
}

/// Appends a skip durably. The WAL is left unclean, so that the broker marks possible redeliveries.
/// `shard` is set if the store is one of several shards.
pub(crate) fn append(
    opened: (Wal, Recovered),
    shard: Option<u16>,
    since_ms: Option<u64>,
) -> io::Result<()> {
    let (wal, Recovered { lanes, last_term, .. }) = opened;
    let last = lanes.iter().find(|(lane, _)| *lane == LaneId(SHARD)).map_or(0, |(_, seq)| seq.0);
    let skip = Skip::new(shard, last, last_term.saturating_add(1), since_ms)?;
    let failure = Arc::<Failure>::default();
    wal.start(Arc::clone(&failure) as Arc<dyn Listener>).map_err(io::Error::other)?;
    let appended = wal.append(Urgency::Now, Purpose::Upkeep, &mut |open| skip.put(open));
    let committed = appended.map_err(io::Error::other).and_then(|ticket| {
        while wal.committed() < ticket {
            if let Some(cause) = failure.cause() {
                return Err(io::Error::other(cause.to_string()));
            }
            threads::sleep(POLL);
        }
        Ok(())
    });
    wal.abandon();
    let _ = wal.close();
    committed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_passes_one_start_per_second() {
        const YEAR_S: u64 = 365 * 86_400;
        assert!(target(7..BLOCKS_END, 0, 0) > 7 + BLOCKS_MIN);
        assert!(target(7..BLOCKS_END, YEAR_S * 1_000, 0) > 7 + YEAR_S);
    }

    #[test]
    fn numbers_remain_after_many_restores_and_with_a_wrong_clock() {
        let daily = (0..1_000).fold(1, |last, _| target(last..BLOCKS_END, 86_400_000, u64::MAX));
        assert!(daily < BLOCKS_END * 3 / 4, "{daily}");
        let worst = (0..200).fold(1, |last, _| target(last..BLOCKS_END, u64::MAX, u64::MAX));
        assert!(worst < BLOCKS_END - 1_000_000, "{worst}");
        assert_eq!(target(BLOCKS_END..BLOCKS_END, u64::MAX, u64::MAX), BLOCKS_END + 1);
    }

    #[test]
    fn a_shard_never_skips_into_the_numbers_of_the_next_one() {
        for shard in [0, 1, 15] {
            // A shard that has never had a leader has no record yet.
            let mut last_seq = 0;
            for _ in 0..200 {
                let skip = Skip::new(Some(shard), last_seq, 1, Some(0)).unwrap();
                assert!(skip.block * SEQ_BLOCK > last_seq);
                last_seq = skip.block * SEQ_BLOCK;
                assert_eq!(courant_engine::partition::shard_of_seq(last_seq), shard);
            }
        }
    }
}
