//! Creates, changes and deletes schedules.

use crate::admin::convert::input;
use crate::error::Refused;
use crate::schedule::{Missed, ScheduleChange};
use crate::session::Session;
use courant_wire::admin::NewSchedule;

pub(super) async fn set(
    session: &mut Session,
    new: &NewSchedule,
    sets_owner: bool,
) -> Result<(), Refused> {
    let missed = new.missed.as_deref().map(|word| {
        Missed::from_word(word)
            .ok_or_else(|| Refused::bad_option("missed must be once, all or skip"))
    });
    let missed = missed.transpose()?;
    let to = new.to.as_deref().map(|to| input::destination(to, new.key.as_bytes())).transpose()?;
    let mut headers = Vec::new();
    let properties =
        new.message.as_ref().map(|it| input::properties(it, &mut headers)).transpose()?;
    let change = ScheduleChange {
        cron: new.cron.as_deref(),
        zone: new.zone.as_deref(),
        missed,
        paused: new.paused,
        to,
        ttl_ms: new.ttl_ms,
        sets_owner,
        message: properties.as_ref().zip(new.message.as_ref().map(|it| &it.payload[..])),
    };
    session.set_schedule(&new.name, &change).await
}

pub(super) async fn delete(session: &mut Session, name: &str) -> Result<(), Refused> {
    session.end_schedule(name).await.map_err(|refusal| Refused::about(refusal, name))
}
