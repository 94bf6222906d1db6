//! Creates, changes and deletes schedules.

use crate::admin::convert::input;
use crate::error::Refused;
use crate::schedule::{Missed, ScheduleChange};
use crate::session::Session;
use courant_wire::admin::{Answer, Collection, List, NewSchedule, Request};

pub(super) async fn set(session: &mut Session, new: &NewSchedule) -> Result<(), Refused> {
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
        message: properties.as_ref().zip(new.message.as_ref().map(|it| &it.payload[..])),
    };
    session.set_schedule(&new.name, &change).await
}

/// Makes a change set the owner, who changes only along with the message or its destination.
pub(super) async fn repeat_ttl(
    session: &mut Session,
    new: &mut NewSchedule,
) -> Result<(), Refused> {
    let mut after = None;
    while new.to.is_none() && new.ttl_ms.is_none() {
        let list = Request::List(List { what: Collection::Schedules, after, ..List::default() });
        let Answer::Schedules(page) = super::run(session, &list).await? else { break };
        let old = page.items.iter().find(|it| it.name == new.name);
        new.ttl_ms = old.map(|it| it.ttl_ms.unwrap_or(0));
        let Some(next) = page.next else { break };
        after = Some(next);
    }
    Ok(())
}

pub(super) async fn delete(session: &mut Session, name: &str) -> Result<(), Refused> {
    session.end_schedule(name).await.map_err(|refusal| Refused::about(refusal, name))
}
