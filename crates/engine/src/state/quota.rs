//! The quotas of namespaces and users, and their current usage of a shard.
//!
//! Usage is derived from the existing objects, and nothing here is stored in records or hashed. An
//! object counts from its admission until its deletion is complete. Lowering a quota below the
//! current usage removes nothing, but further requests are rejected.

use crate::exchange::tally::Tally;
use crate::id::SessionId;
use crate::name::NamespaceId;
use crate::refusal::Refusal;
use crate::state::session::{Drain, Presence, Session};
use crate::state::volatile::VolatileState;
use serde::{Deserialize, Serialize};

/// What is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quotas {
    /// Sessions in one namespace at a time.
    pub sessions_per_namespace_max: usize,
    /// Sessions of one user at a time, in all namespaces together.
    pub sessions_per_user_max: usize,
    /// Queues in one namespace: durable ones, transient ones and those of sessions.
    pub queues_per_namespace_max: usize,
    /// Exchanges in one namespace.
    pub exchanges_per_namespace_max: usize,
    /// Bindings in one namespace.
    pub bindings_per_namespace_max: usize,
}

impl Quotas {
    /// As much as there is.
    pub const NONE: Self = Self {
        sessions_per_namespace_max: usize::MAX,
        sessions_per_user_max: usize::MAX,
        queues_per_namespace_max: usize::MAX,
        exchanges_per_namespace_max: usize::MAX,
        bindings_per_namespace_max: usize::MAX,
    };
}

/// Returns the limit with the given name from the metadata of a namespace.
pub(crate) type LimitReader = fn(&str, &str) -> Option<usize>;

/// What is on the floor, by whom it counts for.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Usage {
    /// What is allowed.
    #[default(Quotas::NONE)]
    pub(crate) quotas: Quotas,
    pub(crate) read_limit: Option<LimitReader>,
    pub(crate) sessions: Tally<NamespaceId>,
    pub(crate) users: Tally<String>,
    /// The sessions that are connections of clients.
    pub(crate) connections: Tally<NamespaceId>,
    /// The connections of each user, and the channels of those connections.
    pub(crate) user_connections: Tally<String>,
    pub(crate) user_channels: Tally<String>,
    pub(crate) queues: Tally<NamespaceId>,
    /// The limit for the estimated memory of all queues, exchanges and bindings.
    #[default(u64::MAX)]
    pub(crate) topology_bytes_max: u64,
    /// Whether the process had no memory to spare when that limit was last updated.
    pub(crate) has_no_free_memory: bool,
}

impl Usage {
    /// Returns the tally in which a session counts for its user, if it is part of a connection.
    pub(crate) fn tally_of(&mut self, session: &Session) -> Option<&mut Tally<String>> {
        let tally = if session.beside.is_some() {
            &mut self.user_channels
        } else {
            &mut self.user_connections
        };
        (session.counts_as == Presence::Connection).then_some(tally)
    }

    /// Frees the places of a session in the limits of its namespace and its user.
    pub(crate) fn exempt(&mut self, session: &mut Session) {
        if session.is_limited() {
            self.sessions.remove(&session.namespace, 1);
            self.users.remove(&session.principal.name, 1);
            if session.is_connection() {
                self.connections.remove(&session.namespace, 1);
            }
        }
        if let Some(tally) = self.tally_of(session) {
            tally.remove(&session.principal.name, 1);
        }
        session.counts_as = Presence::Internal;
    }
}

impl VolatileState {
    /// Lets a session in, if it is not one too many.
    pub(crate) fn add_session(&mut self, mut session: Session) -> Result<SessionId, Refusal> {
        let Usage { quotas, sessions, users, .. } = &mut self.usage;
        let (namespace, user) = (session.namespace, &session.principal.name);
        if session.is_limited() {
            if sessions.of(&namespace) >= quotas.sessions_per_namespace_max
                || users.of(user) >= quotas.sessions_per_user_max
            {
                return Err(Refusal::TooManySessions);
            }
            sessions.add(&namespace);
            users.add(user);
        }
        if session.is_connection() {
            self.usage.connections.add(&namespace);
        }
        if let Some(tally) = self.usage.tally_of(&session) {
            tally.add(user);
        }
        if self.drain == Drain::Paused {
            session.drain = Drain::Paused;
        }
        let beside = session.beside;
        let key = self.sessions.insert(session);
        if let Some(first) = beside.and_then(|first| self.sessions.get_mut(first)) {
            first.channels.push(key);
        }
        Ok(SessionId(key))
    }

    /// Takes a session out.
    pub(crate) fn take_session(&mut self, id: SessionId) -> Option<Session> {
        let mut session = self.sessions.remove(id.0)?;
        if let Some(first) = session.beside.and_then(|first| self.sessions.get_mut(first)) {
            first.channels.retain(|channel| *channel != id.0);
        }
        self.usage.exempt(&mut session);
        Some(session)
    }

    /// Notes that a session counts for another user.
    pub(crate) fn change_user(&mut self, before: &String, after: &String) {
        if before != after {
            self.usage.users.remove(before, 1);
            self.usage.users.add(after);
        }
    }
}
