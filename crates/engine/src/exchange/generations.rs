//! Version counters that invalidate cached routes.
//!
//! There are 256 counters. A route depends on two: one for its exchange, and one for its exchange
//! together with the first segment of its key. The route is valid until either increases. A topic's
//! route depends on three: the counter of its own exchange, and the two for its name as a key on
//! `amq.topic`.
//!
//! A change increments the counter that all affected routes share. That is the second one for a
//! binding whose key is literal or starts with a literal segment, and the first one for any other
//! binding. With exchange-to-exchange bindings, all counters increase. A burst of changes in one
//! place thus leaves unrelated routes valid, except for the 1 in 256 that collide by chance.

use crate::exchange::ExchangeKind;
use crate::exchange::hash::{hash, mix};
use crate::exchange::trie::{first_literal, first_segment};
use crate::name::{ExchangeId, NamespaceId};
use serde::{Deserialize, Serialize};

/// How many counters there are.
pub const GENERATIONS: usize = 256;

/// The counters that a route hangs on; those of most routes are two, and the second counts twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Slots(pub [u8; 3]);

impl Slots {
    /// The counters of an exchange that is there, and a key.
    pub fn of(exchange: ExchangeId, kind: ExchangeKind, key: &[u8]) -> Self {
        let whole = exchange_slot(exchange);
        let by_key = match kind {
            ExchangeKind::Direct => key_slot(exchange, key),
            ExchangeKind::Topic => key_slot(exchange, first_segment(key)),
            _ => whole,
        };
        Self([whole, by_key, by_key])
    }

    /// The counters of a topic: `own` of the exchange of that name, `all` of the exchange of all
    /// topics and the name as a key.
    pub(crate) fn of_topic(own: Self, all: Self) -> Self {
        let ([own, ..], [whole, by_key, _]) = (own.0, all.0);
        Self([own, whole, by_key])
    }

    /// The counter of a name in a namespace: of a queue, or of an exchange that is not there.
    pub fn of_name(namespace: NamespaceId, name: &str) -> Self {
        Self([name_slot(namespace, name); 3])
    }
}

/// The counter to be raised for a change of a binding.
pub fn slot_of_binding(exchange: ExchangeId, kind: ExchangeKind, key: &[u8]) -> u8 {
    match kind {
        ExchangeKind::Direct => key_slot(exchange, key),
        ExchangeKind::Topic if let Some(first) = first_literal(key) => key_slot(exchange, first),
        _ => exchange_slot(exchange),
    }
}

fn exchange_slot(exchange: ExchangeId) -> u8 {
    slot(u64::from(exchange.0))
}

fn key_slot(exchange: ExchangeId, first: &[u8]) -> u8 {
    slot(hash(first) ^ u64::from(exchange.0))
}

fn name_slot(namespace: NamespaceId, name: &str) -> u8 {
    slot(hash(name.as_bytes()) ^ (u64::from(namespace.0) << 32))
}

fn slot(bits: u64) -> u8 {
    mix(bits).to_le_bytes()[7]
}

/// The counters.
#[derive(Debug, smart_default::SmartDefault)]
pub struct Generations {
    #[default([0; GENERATIONS])]
    each: [u64; GENERATIONS],
    changes: u64,
}

impl Generations {
    /// What routes at these slots are compared by.
    pub fn at(&self, slots: Slots) -> u64 {
        let [a, b, c] = slots.0.map(|slot| self.each[usize::from(slot)]);
        a.wrapping_add(b).wrapping_add(c)
    }

    /// Every counter.
    pub fn each(&self) -> &[u64; GENERATIONS] {
        &self.each
    }

    /// Rises with any of them.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Routes that hang on one counter may have changed.
    pub(crate) fn raise(&mut self, slot: u8) {
        self.each[usize::from(slot)] += 1;
        self.changes += 1;
    }

    /// Routes to a name may have changed.
    pub(crate) fn raise_name(&mut self, namespace: NamespaceId, name: &str) {
        self.raise(name_slot(namespace, name));
    }

    /// All routes through an exchange may have changed.
    pub(crate) fn raise_exchange(&mut self, exchange: ExchangeId) {
        self.raise(exchange_slot(exchange));
    }

    /// Any route may have changed.
    pub(crate) fn raise_all(&mut self) {
        self.each.iter_mut().for_each(|each| *each += 1);
        self.changes += 1;
    }
}
