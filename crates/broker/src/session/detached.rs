//! Sessions for background work that outlives the connection that requested it.

use super::Session;
use super::local::ShardSession;
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Discard;
use crate::shard::Shard;
use courant_engine::{Presence, Principal, Refusal};
use std::sync::{Arc, Weak};

impl ShardSession {
    /// Starts a session with this one's user and namespace, but without its connection. The user's
    /// current permissions apply to it, and it is not listed as a connection.
    pub(crate) fn detached(&self) -> Result<Session, Refusal> {
        self.detached_as(None)
    }

    /// Like [`Self::detached`], with the permissions of another user if one is given.
    pub(crate) fn detached_as(&self, other: Option<Arc<Principal>>) -> Result<Session, Refusal> {
        let shard = &self.shard;
        let outlet = Box::new(Discard(self.outbox.client().clone()));
        let (alarms, now_ms) = (Arc::clone(&shard.alarms), shard.clock.now_ms());
        let (id, reporter, outbox) = {
            let mut state = shard.lock_intact()?;
            let (principal, _, namespace) =
                state.engine.principal_of(self.id).ok_or(Refusal::Closing)?;
            let mut reporter = self.reporter.clone();
            if let Some(other) = &other {
                let party = Arc::make_mut(&mut reporter.party);
                party.credential =
                    format!("chosen by {}", std::mem::replace(&mut party.user, other.name.clone()));
            }
            let id = state.engine.attach_as(
                namespace.as_str(),
                other.unwrap_or(principal),
                Presence::Internal,
            )?;
            let outbox = Outbox::new(outlet, alarms, self.outbox.new_share(), now_ms);
            outbox.belongs_to(Arc::downgrade(shard) as Weak<Shard>, id);
            state.join(id, Arc::clone(&outbox));
            reporter.last = state.engine.last_denial(id);
            let _ = outbox.reporter.set(reporter.clone());
            (id, reporter, outbox)
        };
        let (jobs, account) = (Arc::clone(&self.jobs), Arc::clone(&self.account));
        let max = self.in_flight_bytes_max;
        let local = Self::new(Arc::clone(shard), jobs, id, reporter, outbox, account, max);
        let mut session = Session::new(local);
        session.router.enable_links(None);
        Ok(session)
    }
}
