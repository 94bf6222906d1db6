//! Creates, deletes and lists schedules.

use crate::access::Operation;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::name::{Name, NamespaceId};
use crate::record::Record;
use crate::refusal::Refusal;
use crate::state::schedule::{SCHEDULES_MAX, Schedule};
use crate::state::session::check_name;

impl Engine {
    /// Decides to make a schedule, or to put another in its place. Due times up to `done_ms` are
    /// over.
    pub fn admit_schedule<'a>(
        &self,
        session: SessionId,
        name: &'a str,
        (definition, done_ms): (&'a str, u64),
    ) -> Result<Record<'a>, Refusal> {
        let namespace = self.namespace_for(session, name)?;
        check_name(name)?;
        let is_new = self.schedule(namespace, name).is_none();
        if is_new && self.durable.schedules.len() >= SCHEDULES_MAX {
            return Err(Refusal::NamespaceQuota);
        }
        Ok(Record::ScheduleSet { namespace, name, definition, done_ms, template: 0, size: 0 })
    }

    /// Decides to end a schedule.
    pub fn admit_schedule_end<'a>(
        &self,
        session: SessionId,
        name: &'a str,
    ) -> Result<Record<'a>, Refusal> {
        let namespace = self.namespace_for(session, name)?;
        self.schedule(namespace, name).ok_or(Refusal::NoSuchSchedule)?;
        Ok(Record::ScheduleEnded { namespace, name })
    }

    /// The namespace of a session that may change a schedule.
    fn namespace_for(&self, session: SessionId, name: &str) -> Result<NamespaceId, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        who.allow(Operation::Configure, name)?;
        Ok(who.namespace)
    }

    /// A schedule by its name.
    pub fn schedule(&self, namespace: NamespaceId, name: &str) -> Option<&Schedule> {
        let name = Name::new(name.as_bytes()).ok()?;
        self.durable.schedules.get(&(namespace, name))
    }

    /// Schedules of all namespaces.
    pub fn schedules(&self) -> impl Iterator<Item = (NamespaceId, &Name, &Schedule)> {
        self.durable.schedules.iter().map(|((namespace, name), of)| (*namespace, name, of))
    }

    /// Those that a session may look at, by name.
    pub fn list_schedules(&self, session: SessionId) -> Result<Vec<(Name, Schedule)>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let mine = self.schedules().filter(|(namespace, name, _)| {
            let may = [Operation::Inspect, Operation::Configure];
            *namespace == who.namespace && who.allow_one(&may, name.as_str()).is_ok()
        });
        Ok(mine.map(|(_, name, schedule)| (name.clone(), schedule.clone())).collect())
    }
}
