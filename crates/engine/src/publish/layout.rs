//! The names that a shard owns, and those that it keeps when shards are added.

use crate::engine::Engine;
use crate::internal::is_internal;
use crate::name::NamespaceId;
use crate::partition::{Layout, prefix_hash};
use crate::refusal::Refusal;
use std::sync::Arc;

impl Engine {
    /// Makes this engine the shard with this number. A stored layout replaces `layout`.
    pub fn set_partition(&mut self, shard: u16, layout: Arc<Layout>) {
        self.volatile.partition = Some((shard, layout));
        self.forget_routes();
    }

    /// Returns the stored layout. There is none until the cluster adds shards.
    pub fn stored_layout(&self) -> Option<Arc<Layout>> {
        self.durable.layout.clone()
    }

    /// Returns the layout, if there are several shards.
    pub(crate) fn layout(&self) -> Option<&Layout> {
        let (_, first) = self.volatile.partition.as_ref()?;
        Some(self.durable.layout.as_ref().unwrap_or(first))
    }

    pub(crate) fn shard(&self) -> u16 {
        self.volatile.partition.as_ref().map_or(0, |it| it.0)
    }

    /// Returns false for a name that belongs to another shard.
    pub(crate) fn owns_name(&self, namespace: NamespaceId, name: &str) -> bool {
        let found = self.layout().zip(self.durable.namespaces.get(&namespace));
        found.is_none_or(|(layout, space)| layout.owner(space.name.as_str(), name) == self.shard())
    }

    /// Checks that this shard can create an object with this name.
    pub fn check_new_name(&self, namespace: &str, name: &str) -> Result<(), Refusal> {
        let Some(layout) = self.layout().filter(|_| !is_internal(name)) else { return Ok(()) };
        let owner = |count| prefix_hash(namespace, name).map_or(0, |it| layout.choose(it, count));
        let next_count = if layout.is_frozen { layout.wanted } else { layout.count };
        match [owner(layout.count), owner(next_count)] == [self.shard(); 2] {
            true => Ok(()),
            // The sender may have an older or a newer layout.
            false if layout.first_count < layout.wanted => Err(Refusal::ShardsChanging),
            false => Err(Refusal::CrossShard),
        }
    }

    /// Like [`Self::check_new_name`], for the ID of a namespace.
    pub(crate) fn check_new(&self, namespace: NamespaceId, name: &str) -> Result<(), Refusal> {
        let space = self.durable.namespaces.get(&namespace);
        space.map_or(Ok(()), |it| self.check_new_name(it.name.as_str(), name))
    }

    /// Returns the hashes of the prefixes that this shard uses, and that would move to a new shard.
    pub fn moving_prefixes(&self) -> Vec<u64> {
        let Some(layout) = self.layout() else { return Vec::new() };
        let queues = self.queues.iter().map(|it| (it.namespace, &it.name));
        let exchanges = self.durable.exchanges.values().map(|it| (it.namespace, &it.name));
        let others = self.durable.schedules.keys().chain(self.durable.pushes.keys());
        let all = queues.chain(exchanges).chain(others.map(|(namespace, name)| (*namespace, name)));
        let own = all.filter(|(namespace, name)| self.owns_name(*namespace, name.as_str()));
        let hashes = own.filter_map(|(namespace, name)| {
            prefix_hash(self.namespace_name(namespace)?.as_str(), name.as_str())
        });
        hashes.filter(|it| layout.choose(*it, layout.wanted) != self.shard()).collect()
    }
}
