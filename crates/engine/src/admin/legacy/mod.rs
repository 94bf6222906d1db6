//! The topologies that shards without a routing table reject, while any node runs 0.3.0.
//!
//! Each shard then routes a message by its own bindings, and never passes it on. That gives the
//! same result as on one shard only if no shard needs to know what another one has matched. An
//! exchange with listeners therefore cannot be a hash exchange, have or be an alternate, or be
//! bound to or from another exchange.

use super::cross_shard::require;
use crate::engine::Engine;
use crate::exchange::{ALL_TOPICS, Exchange, ExchangeKind, ExchangeOptions, PROVIDED};
use crate::id::SessionId;
use crate::name::{Name, NamespaceId};
use crate::refusal::Refusal;
use crate::setting::rule::PolicyRule;

impl Engine {
    pub(super) fn check_declaration(
        &self,
        namespace: NamespaceId,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Result<(), Refusal> {
        require(self.owns_name(namespace, name))?;
        let is_new = self.find_exchange(namespace, name).is_none();
        let mut of_policies = self.durable.policies.alternates(namespace, name);
        require(match options.alternate {
            Some(alternate) if is_new => self.is_unshared(namespace, alternate),
            Some(alternate) => self.owns_name(namespace, alternate),
            None => !is_new || of_policies.all(|alternate| self.owns_name(namespace, alternate)),
        })
    }

    /// Returns the exchanges of this shard whose listeners rule out a policy. Fails if the policy
    /// would give an exchange an alternate on another shard.
    ///
    /// Priorities are ignored, so that deleting a policy can never expose such an alternate.
    pub fn shared_under_policy(
        &self,
        session: SessionId,
        rule: &PolicyRule,
    ) -> Result<Vec<Name>, Refusal> {
        let namespace = self.session(session)?.namespace;
        let alternate = rule.effective_alternate().filter(|_| self.routes_by_listeners());
        let Some(alternate) = alternate else { return Ok(Vec::new()) };
        let matches = rule.matcher();
        require(alternate != ALL_TOPICS && !matches(ALL_TOPICS))?;
        let applies = |name: &str| self.owns_name(namespace, name) && matches(name);
        let all = self.durable.exchanges.values().filter(|it| it.namespace == namespace);
        let mut given = all.filter(|it| !has_own_alternate(it) && applies(it.name.as_str()));
        if !self.owns_name(namespace, alternate) {
            // Built-in exchanges count before their first use, which must not fail.
            let pending = self.volatile.pending.exchanges.keys().filter(|(of, _)| *of == namespace);
            let mut future = pending.map(|(_, name)| name.as_str()).chain(PROVIDED);
            return require(given.next().is_none() && !future.any(applies)).map(|()| Vec::new());
        }
        let all = given.chain(self.exchange_named(namespace, alternate));
        Ok(all.filter(|it| !it.listeners.is_empty()).map(|it| it.name.clone()).collect())
    }

    /// Checks that other shards can have bindings from an exchange.
    pub(super) fn check_shareable(&self, exchange: &Exchange) -> Result<(), Refusal> {
        let (namespace, name) = (exchange.namespace, exchange.name.as_str());
        require(self.owns_name(namespace, name))?;
        if !self.routes_by_listeners() {
            return Ok(());
        }
        let policies = &self.durable.policies;
        let has_alternate =
            has_own_alternate(exchange) || policies.alternates(namespace, name).next().is_some();
        let is_alternate = self.durable.alternates.contains_key(&exchange.id)
            || self.durable.named_alternates.of(&(namespace, exchange.name.clone())) > 0
            || policies.of(namespace).any(|rule| rule.effective_alternate() == Some(name));
        let is_chained = self.durable.bindings.is_chained(exchange.id);
        let is_hash = exchange.spec.kind == ExchangeKind::Hash;
        require(!(is_hash || has_alternate || is_alternate || is_chained))
    }

    /// Returns true for one of several shards that have no routing table yet.
    pub fn routes_by_listeners(&self) -> bool {
        self.volatile.partition.is_some() && !self.volatile.routing_table.is_started()
    }
}

fn has_own_alternate(exchange: &Exchange) -> bool {
    exchange.spec.alternate.is_some() || exchange.extras.alternate.is_some()
}
