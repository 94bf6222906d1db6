//! Rebuilds the unreadable pages of long queues from the WAL.
//!
//! The WAL has the frame of every live message in a chunk, and the frame's head lists the message's
//! queues. Scanning the chunk's sequence numbers for messages routed to its queue therefore yields
//! the page's entries, except for acknowledged messages whose frames have been reclaimed. If none
//! is missing, the bitmap in the root identifies the live messages. Otherwise all remaining
//! messages are assumed to be live, and some are delivered again with `redelivered: maybe`. No live
//! message is lost.
//!
//! This requires a scan of that part of the WAL, so it runs only when a page is found to be
//! corrupt, during recovery or when the queue needs the page. A new snapshot is written afterward.

use crate::log::codec::{self, Scratch};
use courant_engine::{Cold, Conditions, Effects, Engine, Record};
use courant_storage::{LaneId, ReadError, Seq, Store};

/// Number, size and conditions of a message.
pub(crate) type Found = (u64, u32, Conditions);

/// Returns the messages of a chunk that are still in the WAL.
pub(crate) fn found(store: &dyn Store, shard: u16, cold: &Cold) -> Result<Vec<Found>, ReadError> {
    store.report_corruption("a page of a queue is unreadable")?;
    let mut found = Vec::new();
    let mut scratch = Scratch::default();
    let seqs = (Seq(cold.first()), Seq(cold.last()));
    store.heads(LaneId(shard), seqs, &mut |frame| {
        let (kind, seq) = ((frame.kind, frame.version), (frame.seq.0, frame.body_len));
        let record = codec::decode(kind, seq, frame.head, &mut scratch);
        if let Ok(Record::Published { seq, size, conditions, targets, .. }) = record
            && targets.iter().any(|queue| queue == cold.queue())
        {
            found.push((seq, size, conditions));
        }
    })?;
    Ok(found)
}

pub(crate) fn take_in(
    engine: &mut Engine,
    page: u64,
    (found, why): (&[Found], &str),
    effects: &mut Effects,
) {
    let Some(rebuilt) = engine.rebuild_page(page, found, effects) else {
        if engine.cold(page).is_some() {
            tracing::error!(
                page,
                error = why,
                "cannot rebuild a corrupt queue page yet, so its messages wait; if this continues \
                 after a restart, restore a backup"
            );
        }
        return;
    };
    let (queue, before, now) = (rebuilt.queue.as_str(), rebuilt.alive_before, rebuilt.alive);
    if rebuilt.is_known {
        tracing::warn!(
            queue,
            page,
            error = why,
            "rebuilt a corrupt queue page from the write-ahead log"
        );
    } else {
        tracing::error!(
            queue,
            page,
            error = why,
            before,
            after = now,
            "rebuilt a corrupt queue page from the write-ahead log; some messages may be \
             redelivered"
        );
    }
}

/// Rebuilds a page for an engine that is not shared with other threads.
pub(crate) fn rebuild(
    engine: &mut Engine,
    (store, shard): (&dyn Store, u16),
    (page, why): (u64, &str),
    effects: &mut Effects,
) -> Result<(), ReadError> {
    let Some(cold) = engine.cold(page) else { return Ok(()) };
    let found = found(store, shard, &cold)?;
    take_in(engine, page, (&found, why), effects);
    Ok(())
}
