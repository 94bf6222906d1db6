//! The destination of a message, and the queues that it resolves to.

use crate::exchange::generations::Slots;
use crate::limits::TARGETS_MAX;
use crate::message::Properties;
use crate::name::{ExchangeId, QueueId};
use crate::state::plan::Plan;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The destination of a published message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Publish<'a> {
    /// To one queue, through the default exchange.
    Queue(&'a str),
    /// To a topic.
    Topic(&'a str),
    /// To an exchange, with a routing key.
    Exchange(&'a str, #[serde(with = "serde_bytes")] &'a [u8]),
}

impl<'a> Publish<'a> {
    /// Returns the type, the name and the routing key, which is empty except for an exchange.
    pub fn parts(self) -> (&'static str, &'a str, &'a [u8]) {
        match self {
            Self::Queue(name) => ("queue", name, b""),
            Self::Topic(name) => ("topic", name, b""),
            Self::Exchange(name, key) => ("exchange", name, key),
        }
    }

    /// Returns the name of the queue, topic or exchange.
    pub fn name(self) -> &'a str {
        self.parts().1
    }
}

/// Everything besides its destination that decides the route of a message.
#[derive(Debug, Clone, Copy, Default)]
pub struct RouteBy<'a> {
    /// Further routing keys, which every exchange on the route sees. If the destination is a queue,
    /// they name further queues.
    pub more_keys: &'a [&'a [u8]],
    /// The properties. Without them, [`Route::needs_headers`] tells whether they matter.
    pub properties: Option<&'a Properties<'a>>,
    /// Whether the broker forwards the message, which may then enter an internal exchange.
    pub is_forwarded: bool,
    /// The recipients, if a copy of the routing table has already chosen them.
    pub plan: Option<&'a Plan>,
}

/// Where messages for one destination go, as long as nobody changes the topology.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Route {
    pub(crate) slots: Slots,
    pub(crate) version: u64,
    /// The exchange they come through first.
    pub exchange: ExchangeId,
    /// Every exchange they come through, that one first; none if they go to a queue by its name.
    pub through: Arc<[ExchangeId]>,
    /// How many of these they come through with the key that they were published with; through the
    /// others they come with the name of their topic.
    pub with_key: usize,
    /// Whether a binding or an alternate leads from one of these to another.
    pub is_branched: bool,
    /// Whether it is a topic that nobody declared: a message that reaches nobody is refused.
    pub is_undeclared: bool,
    /// Whether a durable queue has lost its binding to the topic since the start.
    pub is_deserted: bool,
    /// Durable queues, as they stand in a record.
    pub durable: Arc<[u8]>,
    /// Transient queues.
    pub transient: Arc<[QueueId]>,
    /// Whether one of them has limits for what comes in.
    pub is_limited: bool,
    /// Whether one of them counts only the bytes of bodies.
    pub counts_bodies: bool,
    /// Where they go depends on their headers too: [`crate::Engine::resolve_with`] decides.
    pub needs_headers: bool,
    /// Whether the messages come from another queue, and not from a publisher.
    #[serde(skip)]
    pub(crate) is_forwarded: bool,
}

impl Route {
    /// How many queues a message reaches.
    pub fn reach(&self) -> usize {
        self.durable.len() / 4 + self.transient.len()
    }

    /// The route of a message that goes both ways: each queue gets it once. `None` if it would
    /// reach too many.
    #[must_use]
    pub fn and(mut self, other: &Self) -> Option<Self> {
        let mut all: Vec<_> = self.queues().chain(other.queues()).collect();
        once(&mut all);
        self.is_limited |= other.is_limited;
        self.counts_bodies |= other.counts_bodies;
        self.is_undeclared &= other.is_undeclared;
        self.set_queues(&all);
        (all.len() <= TARGETS_MAX).then_some(self)
    }

    /// Leaves out the queues that `stays` does not want.
    pub fn retain(&mut self, stays: impl Fn(QueueId) -> bool) {
        let all: Vec<_> = self.queues().filter(|id| stays(*id)).collect();
        self.set_queues(&all);
    }

    pub(crate) fn set_queues(&mut self, all: &[QueueId]) {
        (self.durable, self.transient) = split_by_durability(all);
    }

    /// The queues that a message reaches.
    pub fn queues(&self) -> impl Iterator<Item = QueueId> {
        let (durable, _) = self.durable.as_chunks::<4>();
        let durable = durable.iter().map(|id| QueueId(u32::from_le_bytes(*id)));
        durable.chain(self.transient.iter().copied())
    }
}

/// Returns the encoded IDs of the durable queues, and the transient queues.
pub(crate) fn split_by_durability(all: &[QueueId]) -> (Arc<[u8]>, Arc<[QueueId]>) {
    let durable = all.iter().filter(|id| id.is_durable());
    // The exact capacity avoids reallocations.
    let mut encoded = Vec::with_capacity(durable.clone().count() * size_of::<QueueId>());
    for id in durable {
        encoded.extend_from_slice(&id.0.to_le_bytes());
    }
    (encoded.into(), all.iter().copied().filter(|id| !id.is_durable()).collect())
}

pub(crate) fn once(queues: &mut Vec<QueueId>) {
    if queues.len() > 1 {
        queues.sort_unstable();
        queues.dedup();
    }
}
