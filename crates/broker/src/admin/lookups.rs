//! The lookups that concern one name, and therefore one shard.

use crate::admin::router::lookups::Routed;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::{
    AppliedPolicies, ExchangeExtras, ListedQueue, Operation, PolicyRule, QueueCounts,
    QueuePolicies, Refusal,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

impl Session {
    /// Returns the counts of a queue. Fails if the queue does not exist.
    pub fn inspect(&self, queue: &str) -> Result<QueueCounts, Refusal> {
        self.local().inspect(queue)
    }

    /// Checks that a topic or exchange exists and that the session may inspect it.
    pub fn inspect_exchange(&self, name: &str) -> Result<(), Refusal> {
        self.local().inspect_exchange(name)
    }

    /// Returns one queue in the same form as [`Session::queues`].
    pub fn queue(&self, name: &str) -> Result<ListedQueue, Refusal> {
        self.local().queue(name)
    }

    /// Returns a queue's own settings, without policies, if the operation on it is permitted.
    pub fn queue_policies(
        &self,
        name: &str,
        operation: Operation,
    ) -> Result<QueuePolicies, Refusal> {
        self.local().queue_policies(name, operation)
    }

    /// Returns the settings that are in effect for a queue, and where each comes from.
    pub fn applied_policies(&self, queue: &str) -> Result<AppliedPolicies, Refusal> {
        self.local().applied_policies(queue)
    }

    /// Returns the counts of a queue and the settings that are in effect, and restarts its
    /// `expires` timer. Any permission for the queue is enough.
    pub fn probe_queue(&self, name: &str) -> Result<(QueueCounts, QueuePolicies), Refusal> {
        self.local().probe_queue(name)
    }

    /// Returns the AMQP options of an exchange and its policy. Any permission for it is enough.
    pub fn probe_exchange(
        &self,
        name: &str,
    ) -> Result<(ExchangeExtras, Option<Arc<PolicyRule>>), Refusal> {
        self.local().probe_exchange(name)
    }
}

impl ShardSession {
    /// Returns the counts of a queue.
    pub(crate) fn inspect(&self, queue: &str) -> Result<QueueCounts, Refusal> {
        let engine = &self.shard.lock().engine;
        engine
            .counts(engine.queue_of(self.id, Operation::Inspect, queue)?)
            .ok_or(Refusal::NoSuchQueue)
    }

    /// Checks that a topic or exchange exists and that the session may inspect it.
    pub(crate) fn inspect_exchange(&self, name: &str) -> Result<(), Refusal> {
        let engine = &self.shard.lock().engine;
        engine.exchange_of(self.id, Operation::Inspect, name).map(drop)
    }

    pub(crate) fn queue(&self, name: &str) -> Result<ListedQueue, Refusal> {
        let engine = &self.shard.lock().engine;
        engine.list_queue(self.id, name)
    }

    /// Returns a queue's own settings, without policies, if the operation on it is permitted.
    pub(crate) fn queue_policies(
        &self,
        name: &str,
        operation: Operation,
    ) -> Result<QueuePolicies, Refusal> {
        let engine = &self.shard.lock().engine;
        let queue = engine.queue_of(self.id, operation, name)?;
        engine.own_settings(queue).cloned().ok_or(Refusal::NoSuchQueue)
    }

    /// Returns the settings that are in effect for a queue, and where each comes from.
    pub(crate) fn applied_policies(&self, queue: &str) -> Result<AppliedPolicies, Refusal> {
        let engine = &self.shard.lock().engine;
        engine.applied_policies(self.id, queue)
    }

    /// Returns the counts of a queue and the settings that are in effect, and restarts its
    /// `expires` timer.
    pub(crate) fn probe_queue(&self, name: &str) -> Result<(QueueCounts, QueuePolicies), Refusal> {
        let engine = &mut self.shard.lock().engine;
        engine.probe_queue(self.id, name)
    }

    /// Returns the AMQP options of an exchange and its policy.
    pub(crate) fn probe_exchange(
        &self,
        name: &str,
    ) -> Result<(ExchangeExtras, Option<Arc<PolicyRule>>), Refusal> {
        let engine = &self.shard.lock().engine;
        engine.probe_exchange(self.id, name)
    }
}

impl Routed<'_> {
    /// See [`Session::inspect`].
    pub async fn inspect(self, queue: &str) -> Result<QueueCounts, Refusal> {
        self.0.router.call(CountQueue { queue }).await?
    }

    /// See [`Session::inspect_exchange`].
    pub async fn inspect_exchange(self, name: &str) -> Result<(), Refusal> {
        self.0.router.call(InspectExchange { name }).await?
    }

    /// See [`Session::queue`].
    pub async fn queue(self, name: &str) -> Result<ListedQueue, Refusal> {
        self.0.router.call(ShowQueue { name }).await?
    }

    /// See [`Session::queue_policies`].
    pub async fn queue_policies(
        self,
        name: &str,
        operation: Operation,
    ) -> Result<QueuePolicies, Refusal> {
        self.0.router.call(ReadOwnSettings { name, operation }).await?
    }

    /// See [`Session::applied_policies`].
    pub async fn applied_policies(self, queue: &str) -> Result<AppliedPolicies, Refusal> {
        self.0.router.call(ReadAppliedSettings { queue }).await?
    }

    /// See [`Session::probe_queue`].
    pub async fn probe_queue(self, name: &str) -> Result<(QueueCounts, QueuePolicies), Refusal> {
        self.0.router.call(ProbeQueue { name }).await?
    }

    /// See [`Session::probe_exchange`].
    pub async fn probe_exchange(
        self,
        name: &str,
    ) -> Result<(ExchangeExtras, Option<Arc<PolicyRule>>), Refusal> {
        self.0.router.call(ProbeExchange { name }).await?
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CountQueue<'a> {
    queue: &'a str,
}

impl Call for CountQueue<'_> {
    const NAME: &'static str = "look_up_inspect";
    type Reply = Result<QueueCounts, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.inspect(self.queue)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct InspectExchange<'a> {
    name: &'a str,
}

impl Call for InspectExchange<'_> {
    const NAME: &'static str = "look_up_inspect_exchange";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.inspect_exchange(self.name)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ShowQueue<'a> {
    name: &'a str,
}

impl Call for ShowQueue<'_> {
    const NAME: &'static str = "look_up_queue";
    type Reply = Result<ListedQueue, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.queue(self.name)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadOwnSettings<'a> {
    name: &'a str,
    operation: Operation,
}

impl Call for ReadOwnSettings<'_> {
    const NAME: &'static str = "look_up_queue_policies";
    type Reply = Result<QueuePolicies, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.queue_policies(self.name, self.operation)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadAppliedSettings<'a> {
    queue: &'a str,
}

impl Call for ReadAppliedSettings<'_> {
    const NAME: &'static str = "look_up_applied_policies";
    type Reply = Result<AppliedPolicies, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.applied_policies(self.queue)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeQueue<'a> {
    name: &'a str,
}

impl Call for ProbeQueue<'_> {
    const NAME: &'static str = "look_up_probe_queue";
    type Reply = Result<(QueueCounts, QueuePolicies), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.probe_queue(self.name)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeExchange<'a> {
    name: &'a str,
}

impl Call for ProbeExchange<'_> {
    const NAME: &'static str = "look_up_probe_exchange";
    type Reply = Result<(ExchangeExtras, Option<Arc<PolicyRule>>), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.probe_exchange(self.name)
    }
}
