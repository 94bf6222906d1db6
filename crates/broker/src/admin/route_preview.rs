//! Previews the route of a message without publishing it.

use crate::message::destination::{Destination, Target};
use crate::session::Session;
use courant_engine::{Header, ListedBinding, Name, Refusal};

/// The route of a message, limited to the parts that the session may inspect.
#[derive(Debug, Clone)]
pub struct Trace {
    /// Up to 1,000 matching bindings, in routing order. A binding without a key may represent an
    /// alternate exchange.
    pub steps: Vec<ListedBinding>,
    /// The queues that the message would reach.
    pub queues: Vec<Name>,
    /// The number of live subscribers that would receive the message.
    pub lives: usize,
}

impl Session {
    /// Returns the route that a message with these headers would take. Requires the publish or
    /// inspect permission for the destination.
    pub fn trace(&self, to: Destination<'_>, headers: &[Header<'_>]) -> Result<Trace, Refusal> {
        let (name, key) = match to {
            Destination::Queue(name) => ("", name.as_bytes()),
            Destination::Topic(name) => (name, &b""[..]),
            Destination::Exchange(name, key) => (name, key),
        };
        let (name, key) = (name.to_owned(), key.to_vec());
        let to = Target::from(to);
        let found = self.shard.lock().engine.trace(self.id, to.publish(b""), headers)?;
        let lives = self.shard.router.targets(&found.route, (name.as_bytes(), &key)).len();
        Ok(Trace { steps: found.steps, queues: found.queues, lives })
    }
}
