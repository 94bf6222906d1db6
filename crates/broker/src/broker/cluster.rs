//! The place of a broker in its cluster, its handover, and the sessions that serve links.

use super::Broker;
use crate::delivery::client_info::Client;
use crate::delivery::link::{Hello, Permissions};
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::{Discard, Outlet};
use crate::error::Refused;
use crate::persistent::group_queue;
use crate::session::Session;
use crate::stats::alarm::Alarm;
use courant_engine::internal::is_internal;
use courant_engine::{Engine, Name, Presence, Principal, Refusal, SessionId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The sessions that own the exclusive queues of connections with other homes. Each ends with the
/// last link of its connection.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<(u64, u64), Weak<Session>>>);

/// Returns true if a session cannot continue at the next leader.
fn ends_with_term(engine: &Engine, outbox: &Outbox) -> bool {
    !outbox.linked.get().is_some_and(|linked| linked.is_resumable)
        || outbox.session().is_some_and(|id| engine.uses_memory_queue(id))
}

impl Broker {
    /// Applies the limits that have just been set, without waiting for the next check.
    pub(crate) fn check_alarms(&self) {
        self.inner.jobs.alarms.lock().look();
    }

    /// Returns the number of this shard and the number of shards, if there are several.
    pub fn partition(&self) -> Option<(u16, u16)> {
        self.inner.shard.partition.get().map(|it| (it.shard, it.count()))
    }

    /// Returns the name of an MQTT group's queue, which has to be on shard 0 with the sessions of
    /// its members. A name that could belong to another shard gets the prefix `mqtt/`.
    #[doc(hidden)]
    pub fn name_group_queue(
        &self,
        namespace: &str,
        name: String,
        group: &str,
        filter: &str,
    ) -> String {
        let layout = self.inner.shard.partition.get().map(|it| it.layout.get());
        let first_part = name.split('/').next().unwrap_or_default();
        if layout.is_none_or(|it| it.first_count == 1 && it.owner(namespace, &name) == 0)
            || is_internal(&name)
            || first_part.split('.').any(|level| matches!(level, "*" | "#"))
        {
            return name;
        }
        let prefixed = format!("mqtt/{name}");
        if Name::check(prefixed.as_bytes()).is_ok() {
            return prefixed;
        }
        // The prefix has made the name too long.
        format!("mqtt/{}", group_queue(filter, group, Some(filter)))
    }

    /// Returns the active alarms, each with its shard.
    #[doc(hidden)]
    pub async fn alarms_of_all_shards(&self) -> Result<Vec<(u16, Alarm)>, Refused> {
        if self.partition().is_none() {
            return Ok(self.alarms().map(|alarm| (0, alarm)).collect());
        }
        // Any user may know the alarms, but the counters require a permission.
        let principal = Arc::new(Principal::unrestricted("health"));
        let mut session = self.internal_session("/", &principal, Client::default())?;
        session.session().merged_alarms().await?.complete()
    }

    /// Sets whether a transaction that spans shards is committed in parts, or is rejected.
    #[doc(hidden)]
    pub fn set_split_commits(&self, is_on: bool) {
        self.inner.shard.splits_commits.store(is_on, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns true if this is the home of a cluster node.
    #[doc(hidden)]
    pub fn is_home(&self) -> bool {
        self.inner.shard.home_streams.get().is_some()
    }

    /// Like [`Self::drain_step`], for the leader on the stopping node `own`. The consumers of that
    /// node stay paused. It skips those of other nodes whose connections survive a leader change.
    /// Without `pauses_all`, the remaining ones resume if they hold no job.
    #[doc(hidden)]
    pub fn drain_step_of_leader(&self, own: u64, pauses_all: bool) -> u64 {
        let is_other = |engine: &Engine, it: &Outbox| {
            ends_with_term(engine, it) && !it.carriers().contains(&own)
        };
        self.drain_sessions(&is_other, true, pauses_all) + self.drain_step(Some(own))
    }

    /// Returns true if the cluster has homes, and a leader change would repeat no job. Before it
    /// counts the jobs, it pauses the consumers whose connections that change closes.
    #[doc(hidden)]
    pub fn prepare_hand_over(&self) -> bool {
        let shard = &self.inner.shard;
        let outboxes = shard.lock().outboxes();
        // The clients of this broker may hold jobs on other shards, which it cannot count.
        let is_client = |it: &Arc<Outbox>| it.linked.get().is_none() && it.client.source.is_some();
        let has_unknown_jobs = shard.partition.get().is_some() && outboxes.iter().any(is_client);
        if has_unknown_jobs || shard.lock().engine.homes().is_empty() {
            return false;
        }
        // The first step also pauses HTTP claims. The second one omits those that have outlived
        // their sessions, because the next leader honors them.
        self.drain_sessions(&ends_with_term, true, true);
        self.drain_sessions(&ends_with_term, false, true) == 0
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
            let presence = match hello {
                Hello { is_connection: true, .. } => Presence::Connection,
                Hello { is_request: true, .. } => Presence::Request,
                _ => Presence::Internal,
            };
            self.attach_here(&hello.namespace, &principal, outlet, presence)?
        };
        let (mut state, id) = (self.inner.shard.lock(), session.local().id);
        state.engine.skip_drain(id);
        if hello.carriers.iter().any(|node| state.draining_nodes.contains(node)) {
            state.engine.drain_step(&[id], false, true);
        }
        drop(state);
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
