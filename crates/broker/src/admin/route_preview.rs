//! Where a message would go, without one.

use crate::message::destination::{Destination, Target};
use crate::session::Session;
use courant_engine::{Header, ListedBinding, Name, Refusal};

/// The way of a message, as far as the session may look at it.
#[derive(Debug, Clone)]
pub struct Trace {
    /// The bindings that lead it on, in the order of the way; at most a thousand. One without a key
    /// may stand for an alternate exchange.
    pub steps: Vec<ListedBinding>,
    /// The queues that it reaches.
    pub queues: Vec<Name>,
    /// How many live subscribers get it.
    pub lives: usize,
}

impl Session {
    /// Says where a message with these headers would go, for who may publish there or look at it.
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
