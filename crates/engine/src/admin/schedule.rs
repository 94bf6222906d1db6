//! Creates, deletes and lists schedules.

use crate::access::Operation;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::name::{Name, NamespaceId, in_namespace};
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
        if self.schedule(namespace, name).is_none() {
            self.check_new(namespace, name)?;
            if self.durable.schedules.len() >= SCHEDULES_MAX {
                return Err(Refusal::NamespaceQuota);
            }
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

    /// Checks that the session may change a schedule, and returns its namespace.
    pub fn namespace_for(&self, session: SessionId, name: &str) -> Result<NamespaceId, Refusal> {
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

    /// Lists at most `count` schedules after a name that the session may inspect or configure.
    pub fn list_schedules(
        &self,
        session: SessionId,
        after: Option<&str>,
        count: usize,
    ) -> Result<Vec<(Name, Schedule)>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let all = in_namespace(&self.durable.schedules, who.namespace, after);
        let visible = all.filter(|(name, _)| self.sees_schedule(session, name.as_str()));
        Ok(visible.take(count).map(|(name, it)| (name.clone(), it.clone())).collect())
    }

    /// Returns true if the session may know about a schedule of that name.
    pub fn sees_schedule(&self, session: SessionId, name: &str) -> bool {
        let who = self.volatile.sessions.get(session.0);
        who.is_some_and(|who| {
            who.may(Operation::Inspect, name) || who.may(Operation::Configure, name)
        })
    }
}
