//! Options that only tests can set, behind the `testing` feature.

use crate::clock::Clocks;
use courant_engine::limits::SEQ_BLOCK;
use courant_engine::{Cause, Effects, Engine, LiveCursor, Record};
use courant_storage::WalOptions;

/// A deliberate bug, injected to show that the tests detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A bug in the WAL.
    Log(courant_storage::Defect),
    /// After a restart, the broker continues in the previous block of sequence numbers, after the
    /// last number in the WAL. This reuses the numbers of the previous run's transient messages.
    ReusedBlock,
    /// Before a snapshot, a message is marked as acknowledged although no consumer acknowledged it.
    ChunkBitLost,
    /// Delivery counts are not written to the WAL.
    AttemptLost,
}

/// Additional options for tests.
#[derive(Debug, Clone, Copy, Default)]
pub struct Testing {
    /// The bug to inject.
    pub defect: Option<Defect>,
    /// The number of zero bytes written ahead of the WAL's end. `None` uses the WAL's default.
    pub fill_ahead_bytes: Option<u64>,
    /// The delay after which an idle WAL is sealed. `None` uses the WAL's default.
    pub seal_delay_ms: Option<u64>,
    /// The clocks to use. `None` uses the system clocks.
    pub clocks: Option<Clocks>,
}

impl Testing {
    /// Applies these options to those of the WAL.
    pub(crate) fn choose(self, mut wal: WalOptions) -> WalOptions {
        if let Some(Defect::Log(defect)) = self.defect {
            wal.defect = Some(defect);
        }
        wal.fill_ahead_bytes = self.fill_ahead_bytes.unwrap_or(wal.fill_ahead_bytes);
        wal.seal_delay_ms = self.seal_delay_ms.unwrap_or(wal.seal_delay_ms);
        wal
    }

    /// Returns the first record of a run and its number, as modified by the injected bug.
    pub(crate) fn opening(self, engine: &mut Engine) -> Option<(Record<'static>, u64)> {
        let Record::Opened { term, block } = engine.opening() else { return None };
        if self.defect != Some(Defect::ReusedBlock) || block == 1 {
            return None;
        }
        let block = block - 1;
        let seq = engine.number().max(block * SEQ_BLOCK);
        Some((Record::Opened { term, block }, seq))
    }
}

/// Silently acknowledges the first live message in every queue that has it.
pub(crate) fn lose_bits(engine: &mut Engine) {
    let mut seqs = Vec::new();
    let _ = engine.living(&mut LiveCursor::default(), &mut |seq, _| seqs.push(seq));
    let Some(&seq) = seqs.first() else { return };
    for (_, queue, _) in engine.queues() {
        let (cause, ranges) = (Cause::Acked, &[(seq, seq)]);
        engine.apply(&Record::Settled { queue, cause, ranges }, &mut Effects::default());
    }
}
