//! Admits and lists push subscriptions.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::access::Operation;
use crate::admin::topology::valid;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::limits::{PUSHES_MAX, PUSHES_PER_NAMESPACE_MAX};
use crate::name::{Name, NamespaceId, QueueId, in_namespace};
use crate::record::Record;
use crate::refusal::Refusal;
use crate::setting::definition::Definition;
use crate::setting::push::Push;
use crate::state::session::check_name;

/// A push subscription that a session may see.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListedPush {
    /// The name of its namespace.
    pub namespace: Name,
    /// Its name.
    pub name: Name,
    /// Its stored definition.
    pub push: Push,
    /// Whether the session may see the endpoint's responses, which can quote messages.
    pub may_read_responses: bool,
    /// Whether the session has the configure permission on it.
    #[serde(default)]
    pub may_configure: bool,
    /// Whether it refers to a queue that does not exist.
    pub is_queue_missing: bool,
}

impl Engine {
    /// Checks the permissions to configure a push subscription and, if `queue` is given, to consume
    /// that queue. Returns the session's namespace.
    pub fn may_set_push(
        &self,
        session: SessionId,
        name: &str,
        queue: Option<&str>,
    ) -> Result<NamespaceId, Refusal> {
        let who = self.session(session)?;
        who.allow(Operation::Configure, name)?;
        check_name(name)?;
        match queue {
            Some(queue) if !who.may(Operation::Consume, queue) => {
                Err(who.deny(Operation::Consume, "queue", Some(queue)))
            }
            _ => Ok(who.namespace),
        }
    }

    /// Checks that a queue exists and is not exclusive, so that a push subscription can consume it.
    pub fn check_push_queue(&self, namespace: NamespaceId, name: &str) -> Result<(), Refusal> {
        let queue = self.find_queue(namespace, name).and_then(|id| self.queues.get(id));
        match queue.ok_or(Refusal::NoSuchQueue)?.owner {
            Some(_) => Err(Refusal::QueueExclusive),
            None => Ok(()),
        }
    }

    /// Returns the record that creates or replaces a push subscription. A session that `keeps` the
    /// owner and the target of an existing one needs no permission for its queue.
    pub fn admit_push(
        &self,
        session: SessionId,
        (name, push): (&str, &Push),
        keeps: bool,
    ) -> Result<Record<'static>, Refusal> {
        let queue = push.queue.as_ref().filter(|_| !keeps).map(Name::as_str);
        let key = (self.may_set_push(session, name, queue)?, valid(name)?);
        match self.durable.pushes.get(&key) {
            Some(there) if !keeps || there.queue == push.queue => {}
            None if !keeps => {
                self.check_new(key.0, name)?;
                if self.durable.pushes.len() >= PUSHES_MAX
                    || in_namespace(&self.durable.pushes, key.0, None).count()
                        >= PUSHES_PER_NAMESPACE_MAX
                {
                    return Err(Refusal::NamespaceQuota);
                }
            }
            _ => return Err(Refusal::NoSuchPush),
        }
        Ok(Record::Defined(Arc::new(Definition::Push(key.0, key.1, push.clone()))))
    }

    /// Returns the record that deletes a push subscription.
    pub fn admit_push_deletion(
        &self,
        session: SessionId,
        name: &str,
    ) -> Result<Record<'static>, Refusal> {
        let key = (self.may_set_push(session, name, None)?, valid(name)?);
        self.durable.pushes.get(&key).ok_or(Refusal::NoSuchPush)?;
        Ok(Record::Defined(Arc::new(Definition::PushDeleted(key.0, key.1))))
    }

    /// Returns a push subscription that the session may inspect or configure.
    pub fn push(&self, session: SessionId, name: &str) -> Result<ListedPush, Refusal> {
        let who = self.session(session)?;
        who.allow_one([Operation::Inspect, Operation::Configure], name)?;
        let key = (who.namespace, valid(name)?);
        let push = self.durable.pushes.get(&key).ok_or(Refusal::NoSuchPush)?;
        self.listed_push(session, &key.1, push).ok_or(Refusal::NoSuchPush)
    }

    /// Lists, by name, the push subscriptions after `after` that the session may inspect or
    /// configure.
    pub fn list_pushes(
        &self,
        session: SessionId,
        after: Option<&str>,
    ) -> Result<impl Iterator<Item = ListedPush> + use<'_>, Refusal> {
        let all = in_namespace(&self.durable.pushes, self.session(session)?.namespace, after);
        Ok(all.filter_map(move |(name, push)| self.listed_push(session, name, push)))
    }

    /// Returns the push subscriptions of all namespaces, each with the name of its namespace and
    /// its own. This checks no permission.
    pub fn pushes(&self) -> impl Iterator<Item = (Name, Name, Push)> {
        self.durable.pushes.iter().filter_map(|((namespace, name), push)| {
            Some((self.namespace_name(*namespace)?, name.clone(), push.clone()))
        })
    }

    /// Restarts the `expires` period of an unused queue if a push subscription refers to it.
    /// Returns true if one does.
    pub(crate) fn keep_for_push(&mut self, id: QueueId, now_ms: u64) -> bool {
        let is_wanted = self.queues.get(id).is_some_and(|queue| {
            let mut pushes = in_namespace(&self.durable.pushes, queue.namespace, None);
            pushes.any(|(_, push)| push.queue.as_ref() == Some(&queue.name))
        });
        if is_wanted {
            self.queues.edit(id, |queue| queue.keep(now_ms));
        }
        is_wanted
    }

    /// Counts it as a use of its queue that a push subscription is about to be replaced or deleted.
    /// The queue then has its full `expires` period left.
    pub(crate) fn note_push_use(&mut self, definition: &Definition) {
        let (Definition::Push(namespace, name, _) | Definition::PushDeleted(namespace, name)) =
            definition
        else {
            return;
        };
        let old = self.durable.pushes.get(&(*namespace, name.clone()));
        let id = old.and_then(|old| self.find_queue(*namespace, old.queue.as_ref()?.as_str()));
        if let Some(id) = id {
            let now_ms = self.volatile.now_ms;
            self.queues.edit(id, |queue| queue.note_use(now_ms));
        }
    }

    fn listed_push(&self, session: SessionId, name: &Name, push: &Push) -> Option<ListedPush> {
        let who = self.session(session).ok()?;
        let may = |operation, name: &Name| who.may(operation, name.as_str());
        let is_missing = |queue: &Name| self.find_queue(who.namespace, queue.as_str()).is_none();
        (may(Operation::Inspect, name) || may(Operation::Configure, name)).then(|| ListedPush {
            namespace: who.namespace_name.clone(),
            name: name.clone(),
            push: push.clone(),
            may_read_responses: push.queue.as_ref().is_none_or(|it| may(Operation::Consume, it)),
            may_configure: may(Operation::Configure, name),
            is_queue_missing: push.queue.as_ref().is_some_and(is_missing),
        })
    }
}
