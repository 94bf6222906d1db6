//! The resources that a session holds and must release when it ends.

use crate::access::Scope;
use crate::queue::QueuePolicies;
use serde::{Deserialize, Serialize};

use crate::access::{Operation, Principal};
use crate::collections::slab::Key;
use crate::exchange::{ALL_TOPICS, BindTo, ExchangeOptions, provided};
use crate::id::{SessionId, SubscriptionId};
use crate::internal::REPLY;
use crate::name::{Name, NamespaceId, QueueId};
use crate::queue::{DeadLetters, Queue};
use crate::refusal::Refusal;
use crate::state::credit::Credit;
use crate::state::denial::{Denial, LastDenial};
use crate::state::topology::{Topology, is_generated};
use std::sync::Arc;

/// How a session appears in lists and limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// A client's connection, which is listed and counts toward the session limits.
    Connection,
    /// One request, which counts toward the session limits but is not listed.
    Request,
    /// The broker's own work, which is neither listed nor limited.
    Internal,
}

/// A connection's use of queues that an outage can delete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueUse {
    /// It has declared or consumed from a queue that is only in the leader's memory.
    pub memory: bool,
    /// It has declared or consumed from a transient queue that is not exclusive.
    pub transient: bool,
    /// It owns an exclusive queue at present.
    pub exclusive: bool,
}

/// The reason why a session gets no further jobs. See `consume/isolation.rs`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Isolation {
    /// This subscription's next message is a suspect, and the session still holds other messages.
    Waiting { subscription: SubscriptionId, until_ms: u64 },
    /// The session holds a suspect.
    Running(crate::delivery::Lease),
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a session")]
pub(crate) struct Session {
    pub(crate) presence: Presence,
    pub(crate) last_denial: LastDenial,

    /// The sessions that were started beside this one, such as AMQP channels.
    pub(crate) channels: Vec<Key>,
    pub(crate) namespace: NamespaceId,
    pub(crate) namespace_name: Name,
    pub(crate) principal: Arc<Principal>,
    /// The session that it was begun beside: the exclusive queues of the two are the same.
    pub(crate) beside: Option<Key>,
    pub(crate) subscriptions: Vec<SubscriptionId>,
    /// What all its subscriptions together may have open.
    pub(crate) credit: Credit,
    /// Whether that is bounded; it is counted only then.
    pub(crate) is_counted: bool,
    /// Those that wait for room in it.
    pub(crate) starved: Vec<SubscriptionId>,
    /// Holds what was claimed without a subscription; made at the first claim.
    pub(crate) claims: Option<SubscriptionId>,
    /// Transient queues that go with the session.
    pub(crate) owned: Vec<QueueId>,
    /// Its reader is too slow: nothing is handed over until it has caught up.
    pub(crate) is_stalled: bool,
    pub(crate) drain: Drain,
    /// Whether a drain of the whole broker leaves it alone, because it resumes at the next leader.
    pub(crate) skips_drain: bool,
    pub(crate) isolation: Option<Isolation>,
    /// See [`crate::Engine::count_every_return`].
    pub(crate) counts_returns: bool,
    /// See [`crate::Engine::excuse`].
    pub(crate) is_excused: bool,
    /// See [`crate::Engine::keep_leases`].
    pub(crate) keeps_leases_until_ms: u64,
    /// The way in which it counts toward the limits. That is `presence` until its client has gone.
    pub(crate) counts_as: Presence,
    /// Only a connection's first session keeps this. Reports take `exclusive` from `owned`.
    pub(crate) queue_use: QueueUse,
    /// The last result of [`crate::Engine::take_queue_use_change`].
    pub(crate) reported_use: Option<QueueUse>,
    /// See [`crate::Engine::log_transient_queues`].
    pub(crate) logs_transient_queues: bool,
    /// See [`crate::Engine::set_id_at_home`].
    pub(crate) id_at_home: Option<SessionId>,
    /// See [`crate::Engine::check_topics_on_delivery`].
    pub(crate) checks_topics: bool,
    /// It may do anything with what has this name, or begins with it and `/`.
    pub(crate) own_name: Option<Box<str>>,
    /// The session may do anything with the queues that have exactly these names.
    pub(crate) own_queues: Box<[Box<str>]>,
    /// Queues that it shares with a group, each with the binding key of what the group hears.
    pub(crate) groups: Vec<(Box<str>, Box<str>)>,
}

/// Whether a consumer gets new jobs while the broker or a cluster node shuts down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Drain {
    #[default]
    Off,
    Paused,
    /// Paused because its jobs take long, with the number of steps since it finished them.
    Slow(u8),
}

impl Session {
    pub(crate) fn new(
        (namespace, namespace_name): (NamespaceId, Name),
        principal: Arc<Principal>,
        (presence, beside): (Presence, Option<Key>),
    ) -> Self {
        Self {
            presence,
            last_denial: LastDenial::default(),

            channels: Vec::new(),
            namespace,
            namespace_name,
            principal,
            beside,
            subscriptions: Vec::new(),
            credit: Credit::new(None, None),
            is_counted: false,
            starved: Vec::new(),
            claims: None,
            owned: Vec::new(),
            is_stalled: false,
            drain: Drain::Off,
            skips_drain: false,
            isolation: None,
            counts_returns: false,
            is_excused: false,
            keeps_leases_until_ms: 0,
            counts_as: presence,
            queue_use: QueueUse::default(),
            reported_use: None,
            logs_transient_queues: false,
            id_at_home: None,
            checks_topics: false,
            own_name: None,
            own_queues: Box::default(),
            groups: Vec::new(),
        }
    }

    /// Returns true if the session counts toward the limits of its user and namespace.
    pub(crate) fn is_limited(&self) -> bool {
        self.beside.is_none() && self.counts_as != Presence::Internal
    }

    /// Returns true for the first session of a client's connection.
    pub(crate) fn is_connection(&self) -> bool {
        self.beside.is_none() && self.presence == Presence::Connection
    }

    /// Returns true if a queue belongs to another connection; `id` is the session's own key.
    pub(crate) fn is_shut_out(&self, id: Key, queue: &Queue) -> bool {
        queue.owner.is_some_and(|owner| owner != self.beside.unwrap_or(id))
    }

    /// Checks that one of the operations is permitted. A denial names the first of them.
    pub(crate) fn allow_one(&self, operations: [Operation; 2], name: &str) -> Result<(), Refusal> {
        if self.may(operations[1], name) { Ok(()) } else { self.allow(operations[0], name) }
    }

    /// Checks that any operation is permitted, which is enough to learn whether an object exists.
    pub(crate) fn allow_any(&self, scope: Scope, name: &str) -> Result<(), Refusal> {
        if self.may_publish(scope, name) || self.may(Operation::Consume, name) {
            return Ok(());
        }
        self.allow_one([Operation::Inspect, Operation::Configure], name)
    }

    /// Returns true if a change of topology is permitted, and about names that clients may give.
    /// `is_own` knows the queues that the session was given for itself: those need no grant.
    pub(crate) fn allow_change(
        &self,
        request: &Topology<'_>,
        is_own: impl Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        match *request {
            Topology::DeclareNamespace(name) => {
                if !self.principal.may_make(name) {
                    return Err(self.deny(Operation::Configure, "namespace", Some(name)));
                }
                check_name(name)
            }
            Topology::DeclareExchange(name, options)
                if provided(name).is_some_and(|kind| options == ExchangeOptions::of(kind)) =>
            {
                Ok(())
            }
            Topology::DeclareExchange(name, options) => {
                self.allow(Operation::Configure, name)?;
                if let Some(alternate) = options.alternate {
                    // What comes to the one goes to the other.
                    self.allow_forwarding(Scope::Exchange, alternate)?;
                }
                check_name(name)
            }
            // A queue of its own under a name that the broker gave needs no grant.
            Topology::DeclareQueue(name, options) if options.exclusive && is_generated(name) => {
                Ok(())
            }
            Topology::DeleteQueue { name, .. } if is_own(name) => Ok(()),
            Topology::DeclareQueueWith(name, policies) | Topology::ChangeQueue(name, policies) => {
                let is_given = policies.exclusive && is_generated(name);
                if is_given || is_own(name) {
                    return self.allow_dead_letters(policies);
                }
                self.allow(Operation::Configure, name)?;
                self.allow_dead_letters(policies)?;
                Name::check(name.as_bytes()).map_err(|_| Refusal::BadName).map(drop)
            }
            // Names that the broker gave begin with `$`: the engine looks closer.
            Topology::DeleteExchange { name, .. }
            | Topology::DeclareQueue(name, _)
            | Topology::DeleteQueue { name, .. } => {
                self.allow(Operation::Configure, name)?;
                Name::check(name.as_bytes()).map_err(|_| Refusal::BadName).map(drop)
            }
            Topology::Unbind { to: BindTo::Queue(to), .. } if self.has_own(to) || is_own(to) => {
                Ok(())
            }
            Topology::Bind { exchange: ALL_TOPICS, to: BindTo::Queue(to), .. }
                if self.filters(to) =>
            {
                Ok(())
            }
            Topology::Bind { exchange, to, key } | Topology::Unbind { exchange, to, key } => {
                let (BindTo::Queue(to) | BindTo::Exchange(to)) = to;

                // The session can read its own queue without a permission, so it needs one for the
                // source.
                if is_own(to) || self.has_own(to) {
                    self.allow_hearing(exchange, key)?;
                } else {
                    self.allow_binding_from(exchange, key)?;
                }
                if is_own(to) { Ok(()) } else { self.allow_binding_to(request, to) }
            }
        }
    }

    /// Checks the permissions on the destination of a binding that is added or removed.
    fn allow_binding_to(&self, request: &Topology<'_>, to: &str) -> Result<(), Refusal> {
        self.allow(Operation::Configure, to)?;
        let is_unbind = matches!(request, Topology::Unbind { .. });
        if is_unbind || self.shares(to) || self.may_publish(Scope::Queue, to) {
            return Ok(());
        }
        // An imported write permission has the scope of exchanges, also for a bound queue.
        self.allow_forwarding(Scope::Exchange, to)
    }

    /// Checks the permission to bind a queue or an exchange to `exchange`.
    pub(crate) fn allow_binding_from(&self, exchange: &str, key: &[u8]) -> Result<(), Refusal> {
        if self.may_route(exchange) { Ok(()) } else { self.allow_hearing(exchange, key) }
    }

    /// Checks the permission for the destination that dead letters finally reach.
    pub(crate) fn allow_dead_letters(&self, policies: &QueuePolicies) -> Result<(), Refusal> {
        let DeadLetters::To(to) = policies.dead_letters() else { return Ok(()) };
        match (to.split_once(':').unwrap_or(("queue", to)), policies.dead_letter_key.as_deref()) {
            // The default exchange leads to the queue that the routing key names.
            (("exchange", ""), Some(queue)) | (("queue", queue), _) => {
                self.allow_forwarding(Scope::Queue, queue)
            }
            // Each message's own key decides, so it can be any queue.
            (("exchange", ""), None) => {
                let may = self.principal.may_publish(&self.namespace_name, Scope::Queue, None)
                    || self.allow_all(Operation::Configure).is_ok();
                if may { Ok(()) } else { Err(self.deny(Operation::Publish, "queue", None)) }
            }
            (("topic", name), _) => self.allow_forwarding(Scope::Key, name),
            ((_, name), _) => self.allow_forwarding(Scope::Exchange, name),
        }
    }

    /// Checks the permission for a setting that makes the broker send messages to a destination.
    pub(crate) fn allow_forwarding(&self, scope: Scope, name: &str) -> Result<(), Refusal> {
        if self.may_route(name) { Ok(()) } else { self.allow_publishing(scope, name) }
    }

    /// Checks the permission to publish to a destination.
    pub(crate) fn allow_publishing(&self, scope: Scope, name: &str) -> Result<(), Refusal> {
        if self.may_publish(scope, name) {
            return Ok(());
        }
        let kind = if scope == Scope::Queue { "queue" } else { "exchange" };
        Err(self.deny(Operation::Publish, kind, Some(name)))
    }

    pub(crate) fn may_publish(&self, scope: Scope, name: &str) -> bool {
        self.principal.may_publish(&self.namespace_name, scope, Some(name))
            || self.has_own(name)
            || scope == Scope::Queue
                && name.starts_with(REPLY)
                && self.principal.may_with_any(self.namespace_name.as_str()).has(Operation::Publish)
    }

    /// Records a failed check, and returns its error.
    #[cold]
    pub(crate) fn deny(
        &self,
        operation: Operation,
        kind: &'static str,
        name: Option<&str>,
    ) -> Refusal {
        let name = name.map(str::to_owned);
        self.last_denial.set(Denial { operation, kind, name, is_reported: false });
        Refusal::NotAllowed
    }

    /// Returns true if the operation on that queue is permitted. A queue that the session (its key
    /// is `id`) was given for itself, under a name that nobody chose, needs no grant.
    pub(crate) fn allow_queue(
        &self,
        id: Key,
        operation: Operation,
        queue: &Queue,
    ) -> Result<(), Refusal> {
        let name = queue.name.as_str();
        let is_own = queue.owner.is_some()
            && !self.is_shut_out(id, queue)
            && (name.starts_with('$') || is_generated(name));
        if is_own || self.may(operation, name) {
            Ok(())
        } else {
            Err(self.deny(operation, "queue", Some(name)))
        }
    }

    /// Checks that the session may consume from a queue that no other connection owns.
    pub(crate) fn allow_consuming(&self, id: Key, queue: &Queue) -> Result<(), Refusal> {
        self.allow_queue(id, Operation::Consume, queue)?;
        if self.is_shut_out(id, queue) { Err(Refusal::QueueExclusive) } else { Ok(()) }
    }

    /// Checks the permission to consume from an exchange with a binding key. For `amq.topic`, the
    /// permission for all topics that the key matches is enough.
    pub(crate) fn allow_hearing(&self, exchange: &str, key: &[u8]) -> Result<(), Refusal> {
        if self.may_hear(exchange, key) {
            Ok(())
        } else if exchange == ALL_TOPICS {
            Err(self.deny(Operation::Consume, "topic", Some(&String::from_utf8_lossy(key))))
        } else {
            Err(self.deny(Operation::Consume, "exchange", Some(exchange)))
        }
    }

    pub(crate) fn may_hear(&self, exchange: &str, key: &[u8]) -> bool {
        self.principal.may(Operation::Consume, &self.namespace_name, exchange)
            || self.has_own(exchange)
            || exchange == ALL_TOPICS && self.principal.may_hear(&self.namespace_name, key)
    }

    pub(crate) fn allow(&self, operation: Operation, name: &str) -> Result<(), Refusal> {
        if self.may(operation, name) { Ok(()) } else { Err(self.deny(operation, "", Some(name))) }
    }

    /// Like [`Self::allow`], for checks whose failure is not an error.
    pub(crate) fn may(&self, operation: Operation, name: &str) -> bool {
        self.principal.may(operation, &self.namespace_name, name)
            || self.has_own(name)
            || operation != Operation::Publish && self.shares(name)
    }

    /// Returns true if the adapter checks the permission for each message from this queue.
    pub(crate) fn filters(&self, queue: &str) -> bool {
        self.checks_topics && self.was_granted(queue)
    }

    /// See [`Principal::may_route`].
    pub(crate) fn may_route(&self, name: &str) -> bool {
        self.principal.may_route(&self.namespace_name, name) || self.has_own(name)
    }

    fn has_own(&self, name: &str) -> bool {
        let rest = self.own_name.as_ref().and_then(|own| name.strip_prefix(&**own));
        self.was_granted(name) || rest.is_some_and(|rest| rest.starts_with('/'))
    }

    /// Returns true if exactly this name was granted to the session.
    pub(crate) fn was_granted(&self, name: &str) -> bool {
        self.own_name.iter().chain(&self.own_queues).any(|own| **own == *name)
    }

    /// Returns true if it shares that queue with a group, and may still hear what the group hears.
    fn shares(&self, name: &str) -> bool {
        let may_hear = |key: &str| self.may_hear(ALL_TOPICS, key.as_bytes());
        self.groups.iter().any(|(queue, key)| **queue == *name && may_hear(key))
    }

    /// Returns true if the operation is permitted on everything in its namespace.
    pub(crate) fn allow_all(&self, operation: Operation) -> Result<(), Refusal> {
        let may = self.principal.may_with_all(operation, self.namespace_name.as_str());
        if may { Ok(()) } else { Err(self.deny(operation, "", None)) }
    }
}

/// Returns true if a client may give that name to something.
pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    Name::check(name.as_bytes()).map_err(|_| Refusal::BadName)?;
    if name.starts_with('$') { Err(Refusal::ReservedName) } else { Ok(()) }
}
