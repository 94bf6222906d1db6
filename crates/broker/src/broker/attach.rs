//! Starts sessions, both for protocol adapters and within the process.

use super::Broker;
use crate::access::tags::{MAX_CHANNELS, MAX_CONNECTIONS};
use crate::delivery::client_info::Client;
use crate::delivery::outbox::Outbox;
use crate::delivery::outbox::carrier::Carrier;
use crate::delivery::outlet::Outlet;
use crate::memory::budget::Share;
use crate::memory::pool::UserMemory;
use crate::session::Session;
use crate::session::embedded::EmbeddedSession;
use crate::session::local::ShardSession;
use crate::shard::Shard;
use crate::stats::losses::{Loss, Party, Reporter};
use courant_engine::{Engine, Presence, Principal, Refusal, SessionId};
use std::sync::{Arc, Weak};

impl Broker {
    /// Starts a session for a protocol adapter. Fails if the principal's credential has been
    /// revoked since the login.
    pub fn attach(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.attach_as(namespace, principal, outlet, Presence::Connection)
    }

    /// Like [`Self::attach`], but also works on the home of a cluster node, where the leader has to
    /// admit the session.
    #[doc(hidden)]
    pub async fn admit(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        let session = self.attach(namespace, principal, outlet)?;
        session.admitted().await?;
        Ok(session)
    }

    /// Like [`Self::attach`], for a session that serves single requests, as in HTTP. It counts
    /// toward the session limits but is not listed as a connection.
    pub fn attach_for_request(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.attach_as(namespace, principal, outlet, Presence::Request)
    }

    /// Starts a session in which the broker acts for a client that is not connected, for example to
    /// publish its will. The user's current permissions apply, but the session limits do not.
    pub fn internal_session(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        client: Client,
    ) -> Result<EmbeddedSession, Refusal> {
        EmbeddedSession::begin(client, |outlet| {
            self.attach_as(namespace, principal, outlet, Presence::Internal)
        })
    }

    pub(super) fn attach_as(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
        presence: Presence,
    ) -> Result<Session, Refusal> {
        let mut session = self.attach_here(namespace, principal, outlet, presence)?;
        if matches!(presence, Presence::Connection)
            && let Some(carrier) = Carrier::current()
        {
            carrier.add(session.outbox());
        }
        session.router.enable_links(None);
        if presence != Presence::Internal {
            session.router.open_client_link(None, presence);
        }
        Ok(session)
    }

    /// Starts a session that uses only this shard.
    pub(super) fn attach_here(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
        presence: Presence,
    ) -> Result<Session, Refusal> {
        let client = outlet.client();
        self.let_in(outlet, |engine| {
            let current = self.authenticator().directory().current(principal);
            let principal = current.ok_or(Refusal::AccessRevoked)?.of_client(&client.id);
            let principal = principal.in_namespace(namespace);
            if !principal.may_enter(namespace) {
                let loss = Loss::Denied { protocol: client.door, permission: "any" };
                let credential = self.authenticator().directory().credential(&principal);
                let party = Party { credential, ..client.party(&principal.name, namespace) };
                self.inner.shard.losses.note(loss, &party, namespace, 1);
                return Err(Refusal::NotAllowed);
            }
            if presence == Presence::Connection {
                let (used, _) = engine.connections_and_channels(&principal.name);
                self.authenticator().directory().check_limit(
                    &principal.name,
                    MAX_CONNECTIONS,
                    used,
                )?;
            }
            match self.inner.shard.home_streams.get() {
                Some(_) => engine.attach_at_home(namespace, principal),
                None => engine.attach_as(namespace, principal, presence),
            }
        })
    }

    /// Starts another session on the same connection as `first`, such as an AMQP channel.
    ///
    /// The new session has its own unacked deliveries, prefetch limit and reply order, and it can
    /// be closed separately. Exclusive queues are shared, and are deleted when `first` ends.
    pub fn attach_beside(
        &self,
        first: &Session,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        let mut session = self.attach_channel(first.local().id, outlet)?;
        if let Some(carrier) = Carrier::current() {
            carrier.add(session.outbox());
        }
        session.router.enable_links(Some(&first.router));
        session.router.open_client_link(Some(&first.router), Presence::Connection);
        Ok(session)
    }

    /// Starts a further session of a client's connection, within the limit of its user.
    pub(super) fn attach_channel(
        &self,
        first: SessionId,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.let_in(outlet, |engine| {
            let (principal, ..) = engine.principal_of(first).ok_or(Refusal::Closing)?;
            let (_, used) = engine.connections_and_channels(&principal.name);
            self.authenticator().directory().check_limit(&principal.name, MAX_CHANNELS, used)?;
            engine.attach_beside(first)
        })
    }

    /// Returns the memory pools of a user, for a request that has no session yet.
    #[doc(hidden)]
    pub fn memory_of(&self, namespace: &str, user: &str) -> UserMemory {
        self.inner.shard.pools.of(namespace, user)
    }

    /// Starts a session. `attach` admits it while the shard's lock is held.
    pub(super) fn let_in(
        &self,
        outlet: Box<dyn Outlet>,
        attach: impl FnOnce(&mut Engine) -> Result<SessionId, Refusal>,
    ) -> Result<Session, Refusal> {
        let _context = self.inner.runtime.enter();
        let shard = &self.inner.shard;
        let now_ms = shard.clock.now_ms();
        // An application may read its own sessions in any order, so they never wait for each other.
        let is_remote = outlet.client().door != "embedded";
        let (id, reporter, outbox, account) = {
            let mut state = shard.lock_intact()?;
            let id = attach(&mut state.engine)?;
            let (principal, _, namespace) =
                state.engine.principal_of(id).ok_or(Refusal::Closing)?;
            let user = &principal.name;
            let account = state.accounts.of(namespace.as_str());
            let memory = is_remote.then(|| self.memory_of(namespace.as_str(), user));
            let share =
                Share::new(&self.inner.budget, Arc::clone(&account), memory.unwrap_or_default());
            let outbox = Outbox::new(outlet, Arc::clone(&shard.alarms), share, now_ms);
            outbox.belongs_to(Arc::downgrade(shard) as Weak<Shard>, id);
            state.join(id, Arc::clone(&outbox));
            let credential = self.authenticator().directory().credential(&principal);
            let party =
                Arc::new(Party { credential, ..outbox.client().party(user, namespace.as_str()) });
            let reporter = Reporter {
                losses: Arc::clone(&shard.losses),
                party,
                last: state.engine.last_denial(id),
            };
            let _ = outbox.reporter.set(reporter.clone());
            (id, reporter, outbox, account)
        };
        let max = self.inner.options.in_flight_bytes_max;
        let jobs = Arc::clone(&self.inner.jobs);
        Ok(Session::new(ShardSession::new(
            Arc::clone(shard),
            jobs,
            id,
            reporter,
            outbox,
            account,
            max,
        )))
    }

    /// Starts an in-process session with all permissions in the namespace `/`.
    pub fn session(&self, name: &str) -> Result<EmbeddedSession, Refusal> {
        self.session_as("/", &Arc::new(Principal::unrestricted(name)))
    }

    /// Starts an in-process session in `namespace` with the permissions of `principal`.
    pub fn session_as(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
    ) -> Result<EmbeddedSession, Refusal> {
        EmbeddedSession::begin(Client::default(), |outlet| {
            self.attach(namespace, principal, outlet)
        })
    }
}
