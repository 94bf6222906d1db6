//! Applies a change to the definition of a schedule.

use super::calendar::Calendar;
use super::{Definition, ScheduleChange};
use crate::error::Refused;
use courant_engine::{NamespaceId, Refusal, Schedule};

/// Applies a change. Returns the new definition and the time up to which due times are covered.
pub(super) fn merge(
    there: Option<&(NamespaceId, Schedule)>,
    change: &ScheduleChange<'_>,
    now_ms: u64,
) -> Result<(Definition, u64), Refused> {
    let refused = |text: String| Refused {
        refusal: Refusal::BadSchedule,
        sentence: Refusal::BadSchedule.explain(&text),
    };
    let old = there.and_then(|(_, schedule)| {
        Some((Definition::read(&schedule.definition)?, schedule.done_ms))
    });
    let mut definition = match (&old, change.cron, change.to) {
        (Some((old, _)), ..) => old.clone(),
        (None, Some(_), Some(_)) => Definition { zone: "UTC".to_owned(), ..Definition::default() },
        (None, None, _) => {
            return Err(refused("a new schedule needs a cron expression".to_owned()));
        }
        _ => return Err(refused("a new schedule needs a destination".to_owned())),
    };
    if let Some(cron) = change.cron {
        cron.trim().clone_into(&mut definition.cron);
    }
    if let Some(zone) = change.zone {
        zone.trim().clone_into(&mut definition.zone);
    }
    if let Some(to) = change.to {
        definition.set_to(to);
    }
    definition.missed = change.missed.unwrap_or(definition.missed);
    definition.paused = change.paused.unwrap_or(definition.paused);
    definition.ttl_ms = change.ttl_ms.or(definition.ttl_ms).filter(|ttl_ms| *ttl_ms > 0);
    let calendar = Calendar::new(&definition.cron, &definition.zone).map_err(refused)?;
    calendar.zone().clone_into(&mut definition.zone);
    // Times that were due under another calendar, or while paused, do not count as missed.
    let is_as_before = |(old, _): &&(Definition, u64)| {
        old.cron == definition.cron && old.zone == definition.zone && !old.paused
    };
    let done_ms = old.as_ref().filter(is_as_before).map_or(now_ms, |(_, done_ms)| *done_ms);
    Ok((definition, done_ms))
}
