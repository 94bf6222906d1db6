//! What one connection holds and must give back.

use crate::access::{Operation, Principal};
use crate::exchange::{ALL_TOPICS, BindTo, ExchangeOptions, provided};
use crate::id::SubscriptionId;
use crate::name::{Name, NamespaceId, QueueId};
use crate::queue::{DeadLetters, Queue};
use crate::refusal::Refusal;
use crate::slab::Key;
use crate::state::credit::Credit;
use crate::state::topology::{GIVEN, Topology};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Session {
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
    /// It may do anything with what has this name, or begins with it and `/`.
    pub(crate) own_name: Option<Box<str>>,
    /// The session may do anything with the queues that have exactly these names.
    pub(crate) own_queues: Box<[Box<str>]>,
    /// Queues that it shares with a group, each with the binding key of what the group hears.
    pub(crate) groups: Vec<(Box<str>, Box<str>)>,
}

impl Session {
    pub(crate) fn new(
        (namespace, namespace_name): (NamespaceId, Name),
        principal: Arc<Principal>,
        beside: Option<Key>,
    ) -> Self {
        Self {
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
            own_name: None,
            own_queues: Box::default(),
            groups: Vec::new(),
        }
    }

    /// Returns true if a queue belongs to another connection; `id` is the session's own key.
    pub(crate) fn is_shut_out(&self, id: Key, queue: &Queue) -> bool {
        queue.owner.is_some_and(|owner| owner != self.beside.unwrap_or(id))
    }

    /// Returns true if any of the operations on that name is permitted.
    pub(crate) fn allow_one(&self, operations: &[Operation], name: &str) -> Result<(), Refusal> {
        let allowed = |operation: &Operation| self.allow(*operation, name);
        operations.iter().map(allowed).find(Result::is_ok).unwrap_or(Err(Refusal::NotAllowed))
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
                    return Err(Refusal::NotAllowed);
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
                    self.allow_one(&[Operation::Publish, Operation::Configure], alternate)?;
                }
                check_name(name)
            }
            // A queue of its own under a name that the broker gave needs no grant.
            Topology::DeclareQueue(name, options)
                if options.exclusive && name.starts_with(GIVEN) =>
            {
                Ok(())
            }
            Topology::DeleteQueue { name, .. } if is_own(name) => Ok(()),
            Topology::DeclareQueueWith(name, policies) | Topology::ChangeQueue(name, policies) => {
                if let DeadLetters::To(to) = policies.dead_letters() {
                    // What comes to the one goes to the other.
                    self.allow_dead_letters(to, policies.dead_letter_key.as_deref())?;
                }
                let is_given = policies.exclusive && name.starts_with(GIVEN);
                if is_given || is_own(name) {
                    return Ok(());
                }
                self.allow(Operation::Configure, name)?;
                Name::check(name.as_bytes()).map_err(|_| Refusal::BadName).map(drop)
            }
            // Names that the broker gave begin with `$`: the engine looks closer.
            Topology::DeleteExchange { name, .. }
            | Topology::DeclareQueue(name, _)
            | Topology::DeleteQueue { name, .. } => {
                self.allow(Operation::Configure, name)?;
                Name::check(name.as_bytes()).map_err(|_| Refusal::BadName).map(drop)
            }
            Topology::Unbind { to: BindTo::Queue(to), .. } if self.has_own(to) => Ok(()),
            Topology::Bind { exchange, to, key } | Topology::Unbind { exchange, to, key } => {
                let (BindTo::Queue(to) | BindTo::Exchange(to)) = to;
                // Whoever may take all that comes through an exchange may have it in a queue.
                let all = self.allow(Operation::Configure, exchange);
                all.or_else(|_| self.allow_hearing(exchange, key))?;
                if is_own(to) { Ok(()) } else { self.allow(Operation::Configure, to) }
            }
        }
    }

    /// Checks the permission for the destination that dead letters finally reach.
    fn allow_dead_letters(&self, to: &str, key: Option<&str>) -> Result<(), Refusal> {
        let either = [Operation::Publish, Operation::Configure];
        match (to.split_once(':').unwrap_or(("queue", to)), key) {
            // The default exchange leads to the queue that the routing key names.
            (("exchange", ""), Some(queue)) => self.allow_one(&either, queue),
            // Each message's own key decides, so it can be any queue.
            (("exchange", ""), None) => {
                self.allow_all(either[0]).or_else(|_| self.allow_all(either[1]))
            }
            ((_, name), _) => self.allow_one(&either, name),
        }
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
        if queue.owner.is_some() && !self.is_shut_out(id, queue) && name.starts_with('$') {
            return Ok(());
        }
        self.allow(operation, name)
    }

    /// Returns true if what comes from an exchange with that binding key may be consumed: by who
    /// may consume from the exchange, or from all topics that the key finds.
    pub(crate) fn allow_hearing(&self, exchange: &str, key: &[u8]) -> Result<(), Refusal> {
        let may_hear = || self.principal.may_hear(&self.namespace_name, key);
        match self.allow(Operation::Consume, exchange) {
            Err(_) if exchange == ALL_TOPICS && may_hear() => Ok(()),
            decided => decided,
        }
    }

    pub(crate) fn allow(&self, operation: Operation, name: &str) -> Result<(), Refusal> {
        if self.principal.may(operation, &self.namespace_name, name)
            || self.has_own(name)
            || operation != Operation::Publish && self.shares(name)
        {
            Ok(())
        } else {
            Err(Refusal::NotAllowed)
        }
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
        let may_hear = |key: &str| self.allow_hearing(ALL_TOPICS, key.as_bytes()).is_ok();
        self.groups.iter().any(|(queue, key)| **queue == *name && may_hear(key))
    }

    /// Returns true if the operation is permitted on everything in its namespace.
    pub(crate) fn allow_all(&self, operation: Operation) -> Result<(), Refusal> {
        let may = self.principal.may_with_all(operation, self.namespace_name.as_str());
        if may { Ok(()) } else { Err(Refusal::NotAllowed) }
    }
}

/// Returns true if a client may give that name to something.
pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    Name::check(name.as_bytes()).map_err(|_| Refusal::BadName)?;
    if name.starts_with('$') { Err(Refusal::ReservedName) } else { Ok(()) }
}
