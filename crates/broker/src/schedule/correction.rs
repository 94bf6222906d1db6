//! Schedules whose progress is in the future, because the wall clock has been set back.
//!
//! After a small step, a schedule waits, so that no due time runs twice. A large step corrects a
//! wrong clock, and the schedule continues from the new time.

use super::{Definition, LATE_MS};
use crate::shard::Shard;
use courant_engine::{Name, NamespaceId, Record};
use courant_storage::{Purpose, Urgency};

/// The longest time for which a schedule waits for the clock.
pub(super) const WAIT_MS_MAX: u64 = 3 * 3_600_000;

/// The problem of a schedule that waits.
pub(super) const WAITING: &str = "the clock was set back, so the times that have already run are \
                                  skipped; to run them again, pause and resume the schedule";

/// Returns true if the due times up to `done_ms` were covered by a clock that was ahead.
pub(super) fn is_ahead(done_ms: u64, now_ms: u64) -> bool {
    done_ms > now_ms.saturating_add(LATE_MS)
}

/// What happens to a schedule that is ahead of the clock.
pub(super) enum Correction {
    /// It waits for the clock.
    Waits,
    /// A record sets its progress to the present.
    Written,
}

/// Handles a schedule whose progress, `done_ms`, is ahead. Returns `None` if that is not possible
/// at the moment.
pub(super) fn correct(
    shard: &Shard,
    key: &(NamespaceId, Name),
    done_ms: u64,
    now_ms: u64,
) -> Option<Correction> {
    // The record repeats the definition, so it would undo a change that is not committed yet.
    let _alone = shard.schedule_changes.try_write().ok()?;
    let (namespace, name) = (key.0, key.1.as_str());
    let schedule = shard.lock().engine.schedule(namespace, name)?.clone();
    let ahead_ms = done_ms.saturating_sub(now_ms);
    if ahead_ms <= WAIT_MS_MAX && schedule.ran_ms > now_ms {
        return Some(Correction::Waits);
    }
    let mut definition = Definition::read(&schedule.definition)?;
    definition.reached_ms = definition.reached_ms.max(Some(done_ms));
    let definition = &serde_json::to_string(&definition).ok()?;
    let body = shard.body_of(schedule.template, true).ok()?;
    let record =
        Record::ScheduleSet { namespace, name, definition, done_ms: now_ms, template: 0, size: 0 };
    let purpose = Purpose::Messages { bytes: body.len() + definition.len() };
    let mut state = shard.lock_intact().ok()?;
    let appended = shard.append(Urgency::Now, purpose, &mut |open| {
        shard.put_with_body(open, state.engine.number(), &record, &body);
    });
    drop(state);
    appended.ok()?;
    tracing::warn!(
        schedule = name,
        ahead_s = ahead_ms / 1000,
        "the clock was set back, so a schedule continues from the new time"
    );
    Some(Correction::Written)
}
