//! Rejects the changes of topology that this shard cannot make by itself.
//!
//! [`ALL_TOPICS`] exists on each shard that needs it, and can be the source of any binding.

use crate::engine::Engine;
use crate::exchange::{ALL_TOPICS, ExchangeExtras, ExchangeKind, ExchangeOptions};
use crate::name::NamespaceId;
use crate::refusal::Refusal;
use crate::state::topology::Topology;

pub(super) fn require(is_local: bool) -> Result<(), Refusal> {
    if is_local { Ok(()) } else { Err(Refusal::CrossShard) }
}

impl Engine {
    /// Checks that this shard can make a change by itself.
    pub(super) fn check_shards(
        &self,
        namespace: NamespaceId,
        request: &Topology<'_>,
    ) -> Result<(), Refusal> {
        if self.volatile.partition.is_none() {
            return Ok(());
        }
        match *request {
            Topology::DeclareExchange(ALL_TOPICS, options) => {
                require(options == ExchangeOptions::of(ExchangeKind::Topic))
            }
            Topology::DeclareExchange(name, _) => {
                let own =
                    self.find_exchange(namespace, name).filter(|_| self.owns_name(namespace, name));
                own.map_or_else(|| self.check_new(namespace, name), |_| Ok(()))
            }
            Topology::DeleteExchange { name, .. } => require(self.is_unshared(namespace, name)),
            Topology::Bind { exchange, .. } => {
                require(exchange == ALL_TOPICS || self.owns_name(namespace, exchange))
            }
            _ => Ok(()),
        }
    }

    /// Checks the AMQP options of a new exchange.
    pub(super) fn check_extras(&self, name: &str, extras: &ExchangeExtras) -> Result<(), Refusal> {
        if self.volatile.partition.is_none() {
            return Ok(());
        }
        require(name != ALL_TOPICS || !extras.is_delayed && extras.alternate.is_none())
    }

    /// Returns true if this shard has all bindings from the exchange with this name.
    pub(super) fn is_unshared(&self, namespace: NamespaceId, name: &str) -> bool {
        name != ALL_TOPICS
            && self.owns_name(namespace, name)
            && self.exchange_named(namespace, name).is_none_or(|it| it.listeners.is_empty())
    }
}
