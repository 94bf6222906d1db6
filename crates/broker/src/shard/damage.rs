//! Handles the parts of the WAL that cannot be read.
//!
//! A message with a corrupt body is removed from its queues with the cause `corrupt` and is never
//! delivered. The other messages keep their order. An I/O error is not corruption, and removes
//! nothing (`reader.rs`).

use crate::log::snapshot::state_lane;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_storage::RottenBody;
use courant_storage::store::{Damage, Damaged};
use std::sync::atomic::Ordering;

impl Shard {
    /// Removes a corrupt message from its queues and logs that.
    pub(super) fn park(&self, seq: u64, place: &str) {
        let before = Stats::get(&self.stats.corrupt);
        let parked = self.update(|state| {
            let queues: Vec<_> =
                state.engine.queues_of(seq).iter().map(ToString::to_string).collect();
            state.engine.park_corrupt(seq, &mut state.effects);
            queues
        });
        let Ok(queues) = parked else { return };
        let after = Stats::get(&self.stats.corrupt);
        if after > before || !queues.is_empty() {
            let queues = queues.join(", ");
            let fix = match self.store.database() {
                Some(_) => "check the database for corruption",
                None => "stop the broker and run `courant check`",
            };
            tracing::error!(
                seq,
                queues,
                location = place,
                "removed a corrupt message from its queues; {fix}"
            );
        } else {
            tracing::warn!(
                seq,
                location = place,
                "cannot read a message that is no longer in any queue"
            );
        }
    }

    /// Removes the corrupt messages that recovery found.
    pub(crate) fn park_rotten(&self, bodies: &[RottenBody]) {
        for RottenBody { file, offset, lane, seq } in bodies {
            if *lane == self.lane() {
                self.park(seq.0, &format!("{file}, offset {offset}"));
            }
        }
    }

    /// Handles the corruption that a scrub found.
    pub(crate) fn found_damaged(&self, damaged: &[Damaged]) {
        for Damaged { file, offset, what, .. } in damaged {
            Stats::add(&self.stats.damaged, 1);
            match what {
                Damage::Body { lane, seq } if *lane == self.lane() => {
                    self.park(seq.0, &format!("{file}, offset {offset}"));
                }
                Damage::Body { lane, seq } if *lane == state_lane(self.number) => {
                    let seq = seq.0;
                    tracing::error!(file, offset, seq, "a part of the snapshot is corrupt");
                    self.is_mended.store(true, Ordering::Release);
                }
                what => tracing::error!(
                    file,
                    offset,
                    part = part_name(*what),
                    "the write-ahead log is corrupt; stop the broker and run `courant check`"
                ),
            }
        }
    }
}

/// Returns the name of the corrupt part of the write-ahead log, for a log line.
fn part_name(damage: Damage) -> &'static str {
    match damage {
        Damage::Manifest => "manifest",
        Damage::Checkpoint => "checkpoint",
        Damage::Index => "index",
        Damage::Missing => "missing segment",
        Damage::Segment => "segment",
        Damage::Batch => "batch",
        Damage::Head => "record header",
        Damage::Body { .. } => "record body",
    }
}
