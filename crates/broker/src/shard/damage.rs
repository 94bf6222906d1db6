//! Handles the parts of the WAL that cannot be read.
//!
//! A message with a corrupt body is removed from its queues with the cause `corrupt` and is never
//! delivered. The other messages keep their order. An I/O error may be temporary, so in that case
//! the delivery is requeued after a delay.

use crate::log::snapshot::state_lane;
use crate::shard::Shard;
use crate::shard::reader::Failed;
use crate::stats::Stats;
use courant_engine::{Delivery, Handle, Lease, Refusal, Selector, SessionId, Verdict};
use courant_storage::store::{Damage, Damaged};
use courant_storage::{ReadError, RottenBody};
use std::sync::atomic::Ordering;

/// The delay before an unreadable delivery is requeued.
const GO_BACK_MS: u64 = 1_000;

impl Shard {
    /// Ends all sessions if reads have failed because the database is lost. Otherwise the messages
    /// in memory would overtake the unreadable ones.
    pub(crate) fn stop_if_database_lost(&self, failed: &[Failed]) -> Result<(), Refusal> {
        if failed.is_empty() || !self.store.has_lost_database() {
            return Ok(());
        }
        self.close_sessions(Refusal::LogPoisoned);
        Err(Refusal::LogPoisoned)
    }

    /// Handles deliveries whose bodies could not be read. None of them reached the client.
    pub(crate) fn unreadable(&self, session: Option<SessionId>, failed: &[Failed]) {
        for (deliveries, error) in failed {
            let Some(seq) = deliveries.first().map(|delivery| delivery.seq) else { continue };
            for _ in deliveries.iter().filter(|delivery| delivery.lease == Lease::NONE) {
                tracing::error!(seq, %error, "lost an auto-acked message that cannot be read");
                Stats::add(&self.stats.corrupt, 1);
            }
            match error {
                ReadError::Io { .. } => {
                    for delivery in deliveries {
                        self.go_back(session, delivery, error);
                    }
                }
                ReadError::Rotten { file, offset } => {
                    self.park(seq, &format!("{file}, offset {offset}"));
                }
                ReadError::NotFound => self.park(seq, "not in the write-ahead log"),
            }
        }
    }

    /// Removes a corrupt message from its queues and logs that.
    fn park(&self, seq: u64, place: &str) {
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

    /// Requeues a delivery after a short delay.
    fn go_back(&self, session: Option<SessionId>, delivery: &Delivery, error: &ReadError) {
        let Delivery { seq, lease, .. } = *delivery;
        if lease == Lease::NONE {
            return;
        }
        tracing::error!(seq, %error, "requeued a message that cannot be read at the moment");
        if let Some(session) = session {
            let mut guard = self.lock();
            let state = &mut *guard;
            let selector = Selector::One(Handle { seq, lease });
            let (now_ms, effects) = (self.clock.now_ms(), &mut state.effects);
            let soon = Verdict::Extend(Some(GO_BACK_MS));
            // This fails if the delivery has been requeued in the meantime.
            let _ = state.engine.settle(session, selector, soon, now_ms, effects);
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
