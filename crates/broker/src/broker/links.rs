//! The place of a broker in its cluster, and the sessions that serve links.

use super::Broker;
use crate::delivery::link::{Hello, Permissions};
use crate::delivery::outlet::{Discard, Outlet};
use crate::session::Session;
use courant_engine::{Presence, Principal, Refusal, SessionId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The sessions that own the exclusive queues of connections with other homes. Each ends with the
/// last link of its connection.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<(u64, u64), Weak<Session>>>);

impl Broker {
    /// Returns the number of this shard and the number of shards, if there are several.
    pub fn partition(&self) -> Option<(u16, u16)> {
        self.inner.shard.partition.get().map(|it| (it.shard, it.count()))
    }

    /// Returns true if a name is on shard 0, and the cluster was created with only that shard.
    #[doc(hidden)]
    pub fn is_as_on_one_shard(&self, namespace: &str, name: &str) -> bool {
        let layout = self.inner.shard.partition.get().map(|it| it.layout.get());
        layout.is_none_or(|it| it.first_count == 1 && it.owner(namespace, name) == 0)
    }

    /// Returns true if this is the home of a cluster node.
    #[doc(hidden)]
    pub fn is_home(&self) -> bool {
        self.inner.shard.home_streams.get().is_some()
    }

    pub(crate) fn runtime(&self) -> &tokio::runtime::Handle {
        &self.inner.runtime
    }

    /// Starts the session of a link. Also returns the first session of its connection, if it has
    /// one, which must be kept for as long.
    pub(crate) fn attach_link(
        &self,
        hello: &Hello,
        outlet: Box<dyn Outlet>,
    ) -> Result<(Session, Option<Arc<Session>>), Refusal> {
        let principal = self.principal_of_link(hello)?;
        let attach =
            |outlet| self.attach_here(&hello.namespace, &principal, outlet, Presence::Internal);
        let Some(id) = hello.connection else { return Ok((attach(outlet)?, None)) };
        let mut all = self.inner.connections.0.lock();
        let first = match all.get(&id).and_then(Weak::upgrade) {
            Some(first) => first,
            None => Arc::new(attach(Box::new(Discard(hello.client())))?),
        };
        if all.len() == all.capacity() {
            all.retain(|_, first| first.strong_count() > 0);
            let count = all.len();
            all.reserve(count);
        }
        all.insert(id, Arc::downgrade(&first));
        drop(all);
        let session = self.let_in(outlet, |engine| engine.attach_beside(first.local().id))?;
        Ok((session, Some(first)))
    }

    /// Starts the session for a home's link. `first` is the first session of its connection, if
    /// it is a further one.
    pub(crate) fn attach_for_home(
        &self,
        hello: &Hello,
        first: Option<SessionId>,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        let session = if let Some(first) = first {
            self.attach_channel(first, outlet)?
        } else {
            let principal = self.principal_of_link(hello)?;
            let presence =
                if hello.is_connection { Presence::Connection } else { Presence::Internal };
            self.attach_here(&hello.namespace, &principal, outlet, presence)?
        };
        self.inner.shard.lock().engine.skip_drain(session.local().id);
        Ok(session)
    }

    fn principal_of_link(&self, hello: &Hello) -> Result<Arc<Principal>, Refusal> {
        let directory = self.authenticator().directory();
        let found = match (&hello.permissions, directory.is_open()) {
            (Permissions::OfUser, false) | (Permissions::Anonymous, true) => {
                directory.principal(&hello.user)
            }
            (Permissions::OfUser | Permissions::Anonymous, _) => None,
            _ => Some(Arc::new(hello.own_principal())),
        };
        found.ok_or(directory.version.map_or(Refusal::LoginUnavailable, |_| Refusal::AccessRevoked))
    }
}
