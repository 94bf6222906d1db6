//! Finds the shards that a message has to go to.

use super::Router;
use super::links::Links;
use crate::jobs::sharding::parcel::owning_name;
use crate::session::local::publish::{DestinationId, Outgoing};
use crate::session::local::route_cache::CachedRoute;
use crate::session::local::way::{Owners, Way};
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::partition::ShardSet;
use courant_engine::{Publish, Refusal, RouteBy};
use smallvec::SmallVec;
use std::sync::Arc;

/// Returns one destination for each name that can have its own owner.
fn parts(known: &CachedRoute) -> SmallVec<Publish<'_>, 1> {
    let (first, more) = (known.publish(), known.more_keys.iter());
    let mut parts = SmallVec::from([first]);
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

impl Router {
    /// Returns the owners of a destination.
    fn owners(&mut self, to: DestinationId) -> Owners {
        let here = Owners { first: self.local.here(), all: ShardSet::of(self.local.here()) };
        let Some(known) = self.local.known.get(to.0 as usize) else { return here };
        if !known.owners.all.is_empty() {
            return known.owners;
        }
        let parts = parts(known);
        let names = parts.iter().map(|to| owning_name(*to)).chain(known.also_queue.as_deref());
        let all = names.map(|name| self.local.shard_of(name)).collect();
        let first = self.local.shard_of(owning_name(known.publish()));
        drop(parts);
        let owners = if known.pinned.is_some() { here } else { Owners { first, all } };
        self.local.known[to.0 as usize].owners = owners;
        owners
    }

    /// Returns the way of each message. Returns `None` if that needs the routing table while it
    /// may be outdated.
    pub(crate) fn find_ways(&mut self, all: &[Outgoing<'_>]) -> Option<Vec<Way>> {
        if let Some(links) = self.role.links_mut()
            && std::mem::replace(&mut links.shard_count, links.partition.count())
                != links.shard_count
        {
            self.local.known.iter_mut().for_each(|known| known.owners = Owners::default());
        }
        let is_local = |it: &Links| it.shard_count == 1 || it.publishes_locally;
        if self.is_at_home() && self.role.links().is_some_and(is_local) {
            let way = Way { shards: ShardSet::of(0), ..Way::default() };
            return Some(vec![way; all.len()]);
        }
        let mut ways = Vec::with_capacity(all.len());
        let mut can_route = None;
        for message in all {
            let known = self.local.known.get(message.to.0 as usize);
            ways.push(if !known.is_some_and(CachedRoute::is_routed) {
                let Owners { first, all } = self.owners(message.to);
                Way { first, shards: all, plan: None }
            } else if *can_route.get_or_insert_with(|| self.local.shard.can_route()) {
                self.planned_way(message)?
            } else {
                return None;
            });
        }
        Some(ways)
    }

    /// Routes a message with the routing table.
    pub(crate) fn planned_way(&mut self, message: &Outgoing<'_>) -> Option<Way> {
        let (known, changes) =
            (&mut self.local.known[message.to.0 as usize], self.local.shard.routes.changes());
        if known.last_plan.as_ref().is_none_or(|it| it.0.reads_properties || it.1 != changes) {
            let more_keys: &Vec<_> = &known.more_keys.iter().map(|key| &**key).collect();
            let by =
                RouteBy { more_keys, properties: Some(message.properties), ..RouteBy::default() };
            let plan = self.local.shard.lock().engine.plan(
                &self.local.reporter.party.namespace,
                known.publish(),
                by,
            );
            known.last_plan = Some((Arc::new(plan?), changes));
        }
        let known = &self.local.known[message.to.0 as usize];
        let plan = Arc::clone(&known.last_plan.as_ref()?.0);
        let shards = known
            .also_queue
            .iter()
            .fold(plan.shards(), |all, it| all.with(self.local.shard_of(it)));
        let first = shards.iter().next().unwrap_or_else(|| self.local_shard());
        Some(Way { first, shards: shards.with(first), plan: Some(plan) })
    }

    /// Returns the way of each message.
    pub(crate) async fn ways_of(&mut self, all: &[Outgoing<'_>]) -> Result<Vec<Way>, Refusal> {
        loop {
            match self.find_ways(all) {
                Some(ways) => return Ok(ways),
                None => self.local.shard.await_routing().await?,
            }
        }
    }

    /// Returns the way of one message. A session that serves a link reaches only its own shard.
    pub(crate) async fn way_of(&mut self, message: &Outgoing<'_>) -> Result<Way, Refusal> {
        if !self.has_links() {
            return Ok(Way {
                first: self.local.here(),
                shards: ShardSet::of(self.local.here()),
                plan: None,
            });
        }
        Ok(Box::pin(self.ways_of(&[*message])).await?.pop().unwrap_or_default())
    }

    /// Returns the shards that a message can go to, whatever its properties are.
    pub(crate) async fn shards_for(&mut self, to: DestinationId) -> Result<ShardSet, Refusal> {
        let Way { shards, plan, .. } = self.way_of(&Outgoing::empty(to)).await?;
        Ok(if plan.is_some_and(|it| it.reads_properties) { self.local.shards() } else { shards })
    }

    /// Returns true if a message would go to this shard only, as far as that is known here.
    pub(crate) fn stays_here(&self, known: &CachedRoute) -> bool {
        let Some(links) = self.role.links() else { return true };
        let is_here =
            |to: &Publish<'_>| matches!(to, Publish::Queue(name) if self.local.is_own(name));
        links.publishes_locally || parts(known).iter().all(is_here)
    }

    /// While this is set, messages and transactions go to this shard only. A home uses shard 0.
    pub(crate) fn publish_locally(&mut self, is_local: bool) {
        if let Some(links) = self.role.links_mut() {
            links.publishes_locally = is_local;
        }
    }
}
