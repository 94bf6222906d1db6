//! Finds the shards that a message has to go to: the owners of its names, and their listeners.
//!
//! Listeners are never cached, so a message that is published after a binding was confirmed on any
//! node always finds it.

use crate::delivery::link::{calls, decode};
use crate::jobs::parcel::owning_name;
use crate::session::Session;
use crate::session::links::{Links, Owners, Question};
use crate::session::publish::DestinationId;
use crate::session::route_cache::CachedRoute;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::partition::ShardSet;
use courant_engine::{Publish, Refusal};
use smallvec::SmallVec;
use std::collections::BTreeMap;

calls! {
    /// Returns the listeners of each destination.
    async fn listeners_at(session, destinations: Vec<Publish<'_>>) -> Vec<ShardSet> {
        let engine = &session.shard.lock().engine;
        destinations.into_iter().map(|to| engine.listeners(session.id, to)).collect()
    }
}

impl Question {
    /// Adds the listeners to the shards of each destination. Returns false without an answer yet.
    pub(super) fn collect(&self, shards: &mut [ShardSet]) -> Result<bool, Refusal> {
        let Some(reply) = self.pending.take().transpose()? else { return Ok(false) };
        let listeners: Vec<ShardSet> = decode(&reply).ok_or(Refusal::NotSupported)?;
        for (index, listeners) in self.indexes.iter().zip(listeners) {
            shards[*index] = shards[*index].union(listeners);
        }
        Ok(true)
    }
}

/// Returns one destination for each name that can have its own owner.
fn parts(known: &CachedRoute) -> SmallVec<[Publish<'_>; 1]> {
    let (first, more) = (known.publish(), known.more_keys.iter());
    let mut parts = SmallVec::from_buf([first]);
    match first {
        Publish::Queue(_) => {
            parts.extend(more.map(|key| Publish::Queue(std::str::from_utf8(key).unwrap_or(""))));
        }
        Publish::Exchange(ALL_TOPICS, _) => {
            parts.extend(more.map(|key| Publish::Exchange(ALL_TOPICS, key)));
        }
        Publish::Exchange(..) | Publish::Topic(_) => {}
    }
    parts
}

impl Session {
    /// Returns the owners of a destination.
    pub(super) fn owners(&mut self, to: DestinationId) -> Owners {
        let here = Owners { first: self.here(), all: ShardSet::of(self.here()) };
        let Some(known) = self.known.get(to.0 as usize) else { return here };
        if !known.owners.all.is_empty() {
            return known.owners;
        }
        let parts = parts(known);
        let names = parts.iter().map(|to| owning_name(*to)).chain(known.also_queue.as_deref());
        let all = names.fold(ShardSet::NONE, |all, name| all.with(self.shard_of(name)));
        let first = self.shard_of(owning_name(known.publish()));
        drop(parts);
        let owners = if known.pinned.is_some() { here } else { Owners { first, all } };
        self.known[to.0 as usize].owners = owners;
        owners
    }

    /// Returns the shards of each destination as far as this shard knows them, and the questions
    /// that complete them.
    pub(super) fn ask_owners(&mut self, all: &[DestinationId]) -> (Vec<ShardSet>, Vec<Question>) {
        let is_local = |it: &Links| it.partition.count == 1 || it.publishes_locally;
        if self.is_at_home() && self.links.as_deref().is_some_and(is_local) {
            return (vec![ShardSet::of(0); all.len()], Vec::new());
        }
        let mut shards: Vec<_> = all.iter().map(|to| self.owners(*to).all).collect();
        let mut asked = BTreeMap::<u16, (Vec<_>, Vec<_>)>::new();
        let mut state = None;
        for (index, to) in all.iter().enumerate() {
            let known = self.known.get(to.0 as usize).filter(|it| it.pinned.is_none());
            let known = known.filter(|it| !matches!(it.publish(), Publish::Queue(_)));
            for (nth, part) in known.map(parts).unwrap_or_default().into_iter().enumerate() {
                let first = known.filter(|_| nth == 0).map(|it| it.owners.first);
                let owner = first.unwrap_or_else(|| self.shard_of(owning_name(part)));
                if owner == self.here() {
                    let engine = &state.get_or_insert_with(|| self.shard.lock()).engine;
                    shards[index] = shards[index].union(engine.listeners(self.id, part));
                } else {
                    let (indexes, parts) = asked.entry(owner).or_default();
                    indexes.push(index);
                    parts.push(part);
                }
            }
        }
        drop(state);
        let Some(links) = &mut self.links else { return (shards, Vec::new()) };
        let ask = |(owner, (indexes, parts))| {
            let request = request::listeners_at(parts);
            let arguments = request.arguments.unwrap_or_default();
            let pending = links.to(owner, &self.outbox).start_call(request.name, &arguments);
            Question { pending, indexes }
        };
        (shards, asked.into_iter().map(ask).collect())
    }

    /// Returns the shards of each destination.
    pub(super) async fn shards_of(
        &mut self,
        all: &[DestinationId],
    ) -> Result<Vec<ShardSet>, Refusal> {
        let (mut shards, questions) = self.ask_owners(all);
        for question in questions {
            question.pending.ready().await;
            question.collect(&mut shards)?;
        }
        Ok(shards)
    }

    /// Returns the shards that a message would go to: the owner of its destination, and the shards
    /// that have bindings to it.
    pub async fn shards_for(&mut self, to: DestinationId) -> Result<ShardSet, Refusal> {
        if self.links.is_none() {
            return Ok(ShardSet::of(self.here()));
        }
        Ok(Box::pin(self.shards_of(&[to])).await?.first().copied().unwrap_or_default())
    }

    /// Returns true if a message would go to this shard only, as far as that is known here.
    pub(crate) fn stays_here(&self, known: &CachedRoute) -> bool {
        let Some(links) = &self.links else { return true };
        let is_here = |to: &Publish<'_>| {
            let listeners = || self.shard.lock().engine.listeners(self.id, *to);
            self.is_own(owning_name(*to))
                && (matches!(to, Publish::Queue(_)) || listeners().without(self.here()).is_empty())
        };
        links.publishes_locally || parts(known).iter().all(is_here)
    }

    /// While this is set, messages and transactions go to this shard only. On a node's home,
    /// messages go to shard 0.
    pub fn publish_locally(&mut self, is_local: bool) {
        if let Some(links) = &mut self.links {
            links.publishes_locally = is_local;
        }
    }
}
