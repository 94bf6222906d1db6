//! The lookups that concern one name, and therefore one shard.

use crate::delivery::link::calls;
use crate::session::Session;
use crate::sharding::admin::lookups::Routed;
use courant_engine::{
    AppliedPolicies, ExchangeExtras, ListedQueue, Operation, PolicyRule, QueueCounts,
    QueuePolicies, Refusal,
};
use std::sync::Arc;

/// Defines each lookup as a method of [`Routed`], as the remote method after `as`, and as a
/// synchronous method of [`Session`] for the names of its own shard.
macro_rules! lookups {
    ($(
        $(#[$doc:meta])*
        fn $method:ident as $remote:ident(
            $engine:ident, $id:ident, $name:ident $(, $more:ident: $type:ty)*
        ) -> $found:ty $body:block
    )*) => {
        impl Session {$(
            $(#[$doc])*
            pub fn $method(&self, $name: &str $(, $more: $type)*) -> Result<$found, Refusal> {
                let ($engine, $id) = (&mut self.shard.lock().engine, self.id);
                $body
            }
        )*}

        impl Routed<'_> {$(
            $(#[$doc])*
            pub async fn $method(self, $name: &str $(, $more: $type)*) -> Result<$found, Refusal> {
                match self.0.other_shard($name) {
                    None => self.0.$method($name $(, $more)*),
                    Some(shard) => self.0.$remote(shard, $name $(, $more)*).await?,
                }
            }
        )*}

        calls! {$(
            async fn $remote(session, $name: &str $(, $more: $type)*) -> Result<$found, Refusal> {
                session.$method($name $(, $more)*)
            }
        )*}
    };
}

lookups! {
    /// Returns the counts of a queue. Fails if the queue does not exist.
    fn inspect as look_up_inspect(engine, id, queue) -> QueueCounts {
        engine.counts(engine.queue_of(id, Operation::Inspect, queue)?).ok_or(Refusal::NoSuchQueue)
    }

    /// Checks that a topic or exchange exists and that the session may inspect it.
    fn inspect_exchange as look_up_inspect_exchange(engine, id, name) -> () {
        engine.exchange_of(id, Operation::Inspect, name).map(drop)
    }

    /// Returns one queue in the same form as [`Session::queues`].
    fn queue as look_up_queue(engine, id, name) -> ListedQueue {
        engine.list_queue(id, name)
    }

    /// Returns a queue's own settings, without policies, if the operation on it is permitted.
    fn queue_policies as look_up_queue_policies(engine, id, name, operation: Operation)
        -> QueuePolicies
    {
        let queue = engine.queue_of(id, operation, name)?;
        engine.own_settings(queue).cloned().ok_or(Refusal::NoSuchQueue)
    }

    /// Returns the settings that are in effect for a queue, and where each comes from.
    fn applied_policies as look_up_applied_policies(engine, id, queue) -> AppliedPolicies {
        engine.applied_policies(id, queue)
    }

    /// Returns the counts of a queue and the settings that are in effect, and restarts its
    /// `expires` timer. Any permission for the queue is enough.
    fn probe_queue as look_up_probe_queue(engine, id, name) -> (QueueCounts, QueuePolicies) {
        engine.probe_queue(id, name)
    }

    /// Returns the AMQP options of an exchange and its policy. Any permission for it is enough.
    fn probe_exchange as look_up_probe_exchange(engine, id, name)
        -> (ExchangeExtras, Option<Arc<PolicyRule>>)
    {
        engine.probe_exchange(id, name)
    }
}
