//! Tells whether a queue or topic has to be created before a client can use it.

use super::ShardSession;
use crate::message::destination::Destination;
use courant_engine::exchange::has_wildcard;
use courant_engine::{Operation, Publish, Refusal};

/// The prefixes of the names that only the broker assigns. A reply to a temporary queue that no
/// longer exists must not create a durable one.
const RESERVED: [&str; 2] = ["amq.", "$"];

impl ShardSession {
    /// Returns true if the session is permitted to do `operation` with a queue or topic that does
    /// not exist.
    pub(crate) fn is_missing(&self, what: Destination<'_>, operation: Operation) -> bool {
        let state = self.shard.lock();
        let engine = &state.engine;
        match what {
            Destination::Queue(name) | Destination::Topic(name)
                if RESERVED.iter().any(|prefix| name.starts_with(prefix)) =>
            {
                false
            }
            Destination::Queue(name) => {
                engine.queue_of(self.id, operation, name) == Err(Refusal::NoSuchQueue)
            }
            Destination::Topic(name) if !has_wildcard(name.as_bytes()) => {
                let is_absent = |operation| {
                    engine.exchange_of(self.id, operation, name) == Err(Refusal::NoSuchExchange)
                };
                // Pattern subscribers receive the messages of topics that were never declared.
                // That must keep working for a publisher who may not create the topic.
                is_absent(operation)
                    && (operation != Operation::Publish
                        || is_absent(Operation::Configure)
                        || engine.resolve(self.id, Publish::Topic(name)).is_err())
            }
            Destination::Topic(_) | Destination::Exchange(..) => false,
        }
    }
}
