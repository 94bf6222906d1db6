//! Decides whose messages a session may browse, move and delete without consuming them.

use crate::access::Operation;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::internal::holds_records;
use crate::internal::role::{QueueOwner, QueueRole};
use crate::name::{ExchangeId, Name, QueueId};
use crate::queue::Queue;
use crate::refusal::Refusal;

impl Engine {
    /// Returns the name of a queue, if the session's searches cover it.
    pub fn readable_queue(&self, session: SessionId, id: QueueId) -> Option<&Name> {
        let (who, queue) = (self.volatile.sessions.get(session.0)?, self.queues.get(id)?);
        let is_open = who.namespace == queue.namespace && !who.is_shut_out(session.0, queue);
        let name = Some(queue.name.as_str()).filter(|it| is_open && !holds_records(it))?;
        let Some(QueueOwner::DelayedExchange(number)) = QueueRole::of_name(name).owner(name) else {
            return who.may(Operation::Consume, name).then_some(&queue.name);
        };
        // Such a user can already send and receive all messages of the exchange, and delete it.
        let name = self.durable.exchanges.get(&ExchangeId(number))?.name.as_str();
        let needed = [Operation::Consume, Operation::Configure, Operation::Publish];
        needed.into_iter().all(|it| who.may(it, name)).then_some(&queue.name)
    }

    pub(crate) fn allow_reading(&self, session: SessionId, queue: &Queue) -> Result<(), Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let is_readable = self.readable_queue(session, queue.id).is_some();
        if is_readable { Ok(()) } else { who.allow_queue(session.0, Operation::Consume, queue) }
    }

    /// Like [`Self::queue_of`] for consuming, but also finds the queue of a delayed exchange.
    pub fn queue_to_read(&self, session: SessionId, name: &str) -> Result<QueueId, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let found = self.find_queue(who.namespace, name);
        let held = found.filter(|id| {
            QueueRole::of_name(name) == QueueRole::Delayed
                && self.readable_queue(session, *id).is_some()
        });
        held.map_or_else(|| self.queue_of(session, Operation::Consume, name), Ok)
    }
}
