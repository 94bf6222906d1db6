//! Finds the other shards that may have bindings for a message.
//!
//! A binding is stored with its destination. If its source belongs to another shard, that shard
//! knows the destination's shard as a *listener* of the exchange.

use crate::engine::Engine;
use crate::exchange::{ALL_TOPICS, Exchange, has_wildcard};
use crate::id::SessionId;
use crate::name::NamespaceId;
use crate::partition::ShardSet;
use crate::state::route::Publish;

impl Engine {
    /// Returns the other shards that a message for `to` must reach. Ask the owner of the exchange
    /// or topic, or for [`ALL_TOPICS`] the owner of the key. This checks no permission.
    pub fn listeners(&self, session: SessionId, to: Publish<'_>) -> ShardSet {
        let who = self.volatile.sessions.get(session.0);
        let Some(namespace) = who.map(|it| it.namespace) else { return ShardSet::NONE };
        let named = |name: &str| self.exchange_named(namespace, name);
        let of =
            |found: Option<&Exchange>| found.map_or(ShardSet::NONE, |it| self.listeners_of(it));
        let topic = match to {
            Publish::Queue(_) => return ShardSet::NONE,
            Publish::Exchange(ALL_TOPICS, key) => {
                std::str::from_utf8(key).ok().and_then(named).filter(|it| it.is_topic())
            }
            Publish::Exchange(name, _) => return of(named(name)),
            // The owner rejects these messages unless it can route them alone.
            Publish::Topic(name) => match named(name) {
                Some(other) if !other.is_topic() => return ShardSet::NONE,
                None if has_wildcard(name.as_bytes()) => return ShardSet::NONE,
                topic => topic,
            },
        };
        of(topic).union(of(named(ALL_TOPICS)))
    }

    /// Returns the listeners of an exchange, without this shard.
    pub(crate) fn listeners_of(&self, exchange: &Exchange) -> ShardSet {
        self.layout().map_or(ShardSet::NONE, |_| exchange.listeners.without(self.shard()))
    }

    /// Returns the exchange that a message for a topic enters. The owner sends such a message only
    /// if the name is a topic or undeclared, so a copy of any other type is outdated.
    pub(crate) fn exchange_of_topic(
        &self,
        namespace: NamespaceId,
        name: &str,
    ) -> Option<&Exchange> {
        let found = self.exchange_named(namespace, name);
        found.filter(|it| it.is_topic() || self.owns_name(namespace, name))
    }
}
