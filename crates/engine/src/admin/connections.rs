//! Paginated lists of the sessions and subscriptions of a namespace.
//!
//! Both are stored in slots, and a page starts after a given slot. An item that exists throughout
//! the listing therefore appears exactly once, even if others are added or removed. A page examines
//! at most [`LOOKED_AT_MAX`] items, plus the subscriptions of one session.

use crate::access::Operation;
use crate::collections::slab;
use crate::engine::Engine;
use crate::exchange::{BindTo, Key, Target};
use crate::id::{SessionId, SubscriptionId};
use crate::internal;
use crate::limits::LOOKED_AT_MAX;
use crate::name::{ExchangeId, Name};
use crate::refusal::Refusal;
use crate::state::session::Session;
use crate::state::subscription::{Settling, Subscription};
use serde::{Deserialize, Serialize};

/// An entry in the list of sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSession {
    /// The session's ID.
    pub id: SessionId,
    /// The name of its user.
    pub user: String,
    /// The number of its queue subscriptions.
    pub subscriptions: u32,
    /// The number of its unacked deliveries, including those claimed without a subscription.
    pub open: u64,
    /// The total size of its unacked deliveries, in bytes.
    pub open_bytes: u64,
    /// Whether deliveries are suspended because the client reads too slowly.
    pub is_stalled: bool,
}

/// An entry in the list of queue subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSubscription {
    /// The subscription's ID.
    pub id: SubscriptionId,
    /// The session that owns it.
    pub session: SessionId,
    /// The name of the queue.
    pub queue: Name,
    /// The exchange and binding key, if the session consumes from an exchange through a private
    /// queue.
    pub source: Option<(Name, Key)>,
    /// The acknowledgment mode.
    pub settling: Settling,
    /// The prefetch limit: the maximum number of unacked deliveries.
    pub credit: u32,
    /// The prefetch limit in bytes.
    pub credit_bytes: Option<u64>,
    /// The number of unacked deliveries.
    pub open: u32,
    /// The total size of the unacked deliveries, in bytes.
    pub open_bytes: u64,
    /// When the oldest unacked delivery was made or last extended, in Unix milliseconds.
    pub open_since_ms: Option<u64>,
    /// The number of deliveries that have ended.
    pub settled: u64,
}

/// Part of a list of what stands in slots: behind which slot it goes on, if it does.
pub type Slots<T> = (Vec<T>, Option<u32>);

impl Engine {
    /// Sessions behind a slot, at most `count`: the one that asks, and for whoever may look at
    /// everything in its namespace the others there.
    pub fn list_sessions(
        &self,
        session: SessionId,
        after: Option<u32>,
        count: usize,
    ) -> Result<Slots<ListedSession>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let sees_all = who.allow_all(Operation::Inspect).is_ok();
        let mut found = Vec::new();
        let (mut last, mut looked_at) = (None, 0);
        for (key, there) in self.volatile.sessions.slots_from(first_behind(after)) {
            if found.len() >= count.max(1) || looked_at >= LOOKED_AT_MAX {
                return Ok((found, last));
            }
            looked_at += 1;
            last = Some(key.index);
            let Some(there) = there.filter(|there| there.namespace == who.namespace) else {
                continue;
            };
            if there.is_connection() && (sees_all || key == session.0) {
                looked_at += there.subscriptions.len() + there.channels.len();
                found.push(self.listed_session(SessionId(key), there));
            }
        }
        Ok((found, None))
    }

    /// Describes a connection, with the sums of all its channels.
    fn listed_session(&self, id: SessionId, first: &Session) -> ListedSession {
        let channels = first.channels.iter().filter_map(|key| self.volatile.sessions.get(*key));
        self.summed(id, first, channels)
    }

    /// Describes a session that serves a link, without its channels. This checks no permission.
    pub fn list_link(&self, id: SessionId) -> Option<ListedSession> {
        Some(self.summed(id, self.volatile.sessions.get(id.0)?, std::iter::empty()))
    }

    fn summed<'a>(
        &self,
        id: SessionId,
        first: &'a Session,
        channels: impl Iterator<Item = &'a Session>,
    ) -> ListedSession {
        let user = first.principal.name.clone();
        let mut listed =
            ListedSession { id, user, subscriptions: 0, open: 0, open_bytes: 0, is_stalled: false };
        for there in channels.chain([first]) {
            listed.is_stalled |= there.is_stalled;
            for id in &there.subscriptions {
                if let Some(held) = self.volatile.subscriptions.get(id.0) {
                    listed.open += u64::from(held.credit.messages);
                    listed.open_bytes += held.credit.bytes;
                    let is_hidden = self
                        .queues
                        .get(held.queue)
                        .is_some_and(|it| internal::holds_records(it.name.as_str()));
                    listed.subscriptions +=
                        u32::from(!held.is_ended && !is_hidden && there.claims != Some(*id));
                }
            }
        }
        listed
    }

    /// Describes the channels of a connection. The list is empty if `session` may not see it.
    pub fn list_channels(&self, session: SessionId, connection: SessionId) -> Vec<ListedSession> {
        let sessions = &self.volatile.sessions;
        let (Some(who), Some(first)) = (sessions.get(session.0), sessions.get(connection.0)) else {
            return Vec::new();
        };
        let sees_all = who.principal.may_with_all(Operation::Inspect, who.namespace_name.as_str());
        if first.namespace != who.namespace || !(sees_all || session == connection) {
            return Vec::new();
        }
        let listed = |key: &slab::Key| {
            sessions.get(*key).map(|channel| self.listed_session(SessionId(*key), channel))
        };
        first.channels.iter().filter_map(listed).collect()
    }

    /// Returns true if `connection` is a client's connection in the namespace of `session`.
    pub fn has_connection(&self, session: SessionId, connection: SessionId) -> bool {
        let sessions = &self.volatile.sessions;
        let both = sessions.get(session.0).zip(sessions.get(connection.0));
        both.is_some_and(|(who, other)| other.is_connection() && other.namespace == who.namespace)
    }

    /// Returns the sessions that were started beside a session.
    pub fn channels_of(&self, session: SessionId) -> impl Iterator<Item = SessionId> {
        let first = self.volatile.sessions.get(session.0);
        first.into_iter().flat_map(|first| first.channels.iter().copied().map(SessionId))
    }

    /// Returns the first session of the connection that a session belongs to.
    pub fn connection_of(&self, session: SessionId) -> SessionId {
        self.volatile.sessions.get(session.0).and_then(|it| it.beside).map_or(session, SessionId)
    }

    /// Returns the first session of every client connection.
    pub fn all_connections(&self) -> impl Iterator<Item = SessionId> {
        let all = self.volatile.sessions.iter().filter(|(_, there)| there.is_connection());
        all.map(|(key, _)| SessionId(key))
    }

    /// Subscriptions to queues behind a slot, at most `count`, of the session's namespace: its own,
    /// and those to what it may look at. With `of` only those to that queue, or through that
    /// exchange.
    pub fn list_subscriptions(
        &self,
        session: SessionId,
        of: Option<BindTo<'_>>,
        after: Option<u32>,
        count: usize,
    ) -> Result<Slots<ListedSubscription>, Refusal> {
        let of = of.map(|of| self.target_of(session, of)).transpose()?;
        let mut found = Vec::new();
        let mut last = None;
        let slots = self.volatile.subscriptions.slots_from(first_behind(after));
        for (looked_at, (key, there)) in slots.enumerate() {
            if found.len() >= count.max(1) || looked_at >= LOOKED_AT_MAX {
                return Ok((found, last));
            }
            last = Some(key.index);
            let there = there.filter(|there| !there.is_ended);
            found.extend(
                there.and_then(|there| self.listed_subscription((session, of), key, there)),
            );
        }
        Ok((found, None))
    }

    /// A subscription as it is shown to a session that may see it.
    fn listed_subscription(
        &self,
        (asking, of): (SessionId, Option<Target>),
        id: slab::Key,
        there: &Subscription,
    ) -> Option<ListedSubscription> {
        let id = SubscriptionId(id);
        let who = self.volatile.sessions.get(asking.0)?;
        let owner = self.volatile.sessions.get(there.session)?;
        if owner.namespace != who.namespace || owner.claims == Some(id) {
            return None;
        }
        let queue = self.queues.get(there.queue)?;
        let is_meant = match of {
            None => !internal::holds_records(queue.name.as_str()),
            Some(Target::Queue(id)) => id == queue.id,
            Some(Target::Exchange(id)) => queue.source == Some(id),
        };
        let source = match queue.source {
            Some(exchange) => {
                let both = [&self.durable.bindings, &self.volatile.bindings].into_iter();
                let mut keys = both.flat_map(|all| all.leading_to(Target::Queue(queue.id)));
                let key = keys.next().map_or_default(|(_, key)| key.clone());
                Some((self.exchange_name(exchange)?.clone(), key))
            }
            None => None,
        };
        let named = source.as_ref().map_or(&queue.name, |(exchange, _)| exchange);
        let is_seen = there.session == asking.0 || who.may(Operation::Inspect, named.as_str());
        let oldest = self.volatile.leases.first(there.open);
        (is_meant && is_seen).then(|| ListedSubscription {
            id,
            session: SessionId(there.session),
            queue: queue.name.clone(),
            source,
            settling: if there.is_acked_by_node { Settling::Auto } else { there.settling },
            credit: there.credit.messages_max,
            credit_bytes: Some(there.credit.bytes_max).filter(|bytes| *bytes != u64::MAX),
            open: there.credit.messages,
            open_bytes: there.credit.bytes,
            open_since_ms: oldest.map(|open| open.deadline_ms.saturating_sub(there.visibility_ms)),
            settled: there.settled,
        })
    }

    /// The exchange that a live subscription of `owner` listens to, if it is shown to a session.
    pub fn listed_live(
        &self,
        session: SessionId,
        owner: SessionId,
        exchange: ExchangeId,
    ) -> Option<&Name> {
        let who = self.volatile.sessions.get(session.0)?;
        let there = self.durable.exchanges.get(&exchange)?;
        let is_seen = there.namespace == who.namespace
            && (owner == session || who.may(Operation::Inspect, there.name.as_str()));
        is_seen.then_some(&there.name)
    }

    /// Returns the number of a user's connections, and the number of their channels.
    pub fn connections_and_channels(&self, user: &String) -> (usize, usize) {
        let usage = &self.volatile.usage;
        (usage.user_connections.of(user), usage.user_channels.of(user))
    }

    /// Returns whether a subscription is exclusive and, if its queue has a single active consumer,
    /// whether it is that one.
    pub fn exclusive_and_active(&self, id: SubscriptionId) -> Option<(bool, Option<bool>)> {
        let queue = self.queues.get(self.volatile.subscriptions.get(id.0)?.queue)?;
        let consumers = &queue.consumers;
        let is_active = consumers
            .active
            .map_or(consumers.all.iter().take(1).any(|it| *it == id), |it| it == id);
        Some((consumers.alone == Some(id), queue.policies.single_active.then_some(is_active)))
    }

    /// Returns true if the operation is permitted on everything in the session's namespace.
    pub fn allow_all(&self, session: SessionId, operation: Operation) -> Result<(), Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        who.allow_all(operation)
    }

    /// What a list is to be about: a queue or an exchange that the session may look at.
    pub fn target_of(&self, session: SessionId, of: BindTo<'_>) -> Result<Target, Refusal> {
        match of {
            BindTo::Queue(name) => self.queue_seen(session, name).map(Target::Queue),
            BindTo::Exchange(name) => {
                self.exchange_of(session, Operation::Inspect, name).map(Target::Exchange)
            }
        }
    }
}

fn first_behind(after: Option<u32>) -> u32 {
    after.map_or(0, |slot| slot.saturating_add(1))
}
