//! Searches for messages on the shards that can have them.

use crate::admin::redrive::{
    DESTINATIONS_MAX, DeadGroup, GROUPS_MAX, GroupDeadLetters, ListDeadLetterDestinations,
};
use crate::session::Session;
use crate::session::call::Call as _;
use courant_engine::Refusal;
use courant_engine::collections::OrderBy as _;
use courant_engine::partition::ShardSet;
use std::collections::BTreeSet;

impl Session {
    /// Returns the shards to search for the messages of one queue, or else of all.
    pub(in crate::admin) fn shards_to_search(&self, queue: Option<&str>) -> ShardSet {
        queue.map_or(self.shards(), |it| ShardSet::of(self.owner(it)))
    }

    /// Groups the dead letters that the session may consume. Also returns whether the result is
    /// complete, because at most 10,000 messages of each shard are examined, and a shard may be
    /// unavailable.
    pub async fn dead_letters(&mut self) -> Result<(Vec<DeadGroup>, bool), Refusal> {
        if self.is_sharded() {
            return Box::pin(self.dead_letters_of_all()).await;
        }
        self.local_mut().dead_letters_here(&[]).await
    }

    async fn dead_letters_of_all(&mut self) -> Result<(Vec<DeadGroup>, bool), Refusal> {
        // A queue does not know that it receives the dead letters of another shard.
        let max = DESTINATIONS_MAX + 1;
        let mut all: BTreeSet<_> = self.local().dead_letter_destinations(max).into_iter().collect();
        let mut is_complete = true;
        for (_, found) in self.router.gather(ListDeadLetterDestinations { max }.request()).await {
            is_complete &= found.is_ok();
            all.extend(found.unwrap_or_default());
        }
        is_complete &= all.len() <= DESTINATIONS_MAX;
        let destinations: Vec<_> = all.into_iter().take(DESTINATIONS_MAX).collect();
        let (mut groups, has_all) = self.local_mut().dead_letters_here(&destinations).await?;
        is_complete &= has_all;
        for (_, found) in self.router.gather(GroupDeadLetters { destinations }.request()).await {
            let (found, has_all) = found.flatten().unwrap_or_default();
            groups.extend(found);
            is_complete &= has_all;
        }
        // The groups of a queue come from one shard, and are in order.
        groups.order_by(|one, other| one.queue.cmp(&other.queue));
        is_complete &= groups.len() <= GROUPS_MAX;
        groups.truncate(GROUPS_MAX);
        Ok((groups, is_complete))
    }
}
