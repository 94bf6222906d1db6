//! Searches for messages on the shards that can have them.

use super::merged::Merged;
use crate::admin::find::Scan;
use crate::admin::redrive::{
    DESTINATIONS_MAX, DeadGroup, GROUPS_MAX, GroupDeadLetters, ListDeadLetterDestinations,
};
use crate::delivery::link::Repeats;
use crate::error::Refused;
use crate::session::Session;
use crate::session::call::Call;
use courant_engine::Refusal;
use courant_engine::collections::OrderBy as _;
use courant_engine::partition::ShardSet;
use courant_wire::admin::{Find, Found};
use std::collections::BTreeSet;

impl Session {
    /// Returns the shards to search for the messages of one queue, or else of all.
    pub(in crate::admin) fn shards_to_search(&self, queue: Option<&str>) -> ShardSet {
        queue.map_or(self.shards(), |it| ShardSet::of(self.owner(it)))
    }

    /// Returns one page of a search from the shard of its cursor. After that shard's last page, the
    /// cursor leads to the next shard.
    pub(in crate::admin) async fn scan_page(&mut self, find: &Find) -> Result<Found, Refused> {
        let only = find.queue.as_deref();
        let bad = "after is not the next value of a search";
        let start = format!("{}:0:", self.shards_to_search(only).iter().next().unwrap_or(0));
        let mut parts = find.after.as_ref().unwrap_or(&start).splitn(3, ':');
        let shard = parts.next().and_then(|it| it.parse().ok()).filter(|it| self.shards().has(*it));
        let cursor = shard.zip(parts.next().and_then(|it| it.parse().ok())).zip(parts.next());
        let ((shard, seq), queue) = cursor.ok_or_else(|| Refused::bad_option(bad))?;
        let page =
            self.router.call_on(shard, Scan { find: find.clone(), from: queue, seq }).await?;
        let mut page = page.map_err(|it| Refused::about(it, only.unwrap_or_default()))?;
        if page.next.is_none() && only.is_none() && self.shards().has(shard + 1) {
            page.next = Some(format!("{}:0:", shard + 1));
        }
        Ok(page)
    }

    /// Sends a call that only reads to these shards, and returns each one's reply. It fails if one
    /// of them has no leader.
    pub(in crate::admin) async fn ask_each<C: Call + Copy>(
        &mut self,
        shards: ShardSet,
        call: C,
    ) -> Result<Vec<(u16, Result<C::Reply, Refusal>)>, Refused> {
        let mut repeats = Repeats::start(self.local().shard.timers());
        let mut parts = self.router.gather_from(shards, call.request()).await;
        let has_changed = |it: &(u16, Result<_, _>)| matches!(it.1, Err(Refusal::LeaderChanged));
        while parts.iter().any(has_changed) && repeats.try_again().await {
            let changed = parts.extract_if(.., |it| has_changed(it)).map(|it| it.0).collect();
            parts.extend(self.router.gather_from(changed, call.request()).await);
        }
        if shards.has(self.here()) {
            parts.push((self.here(), self.router.call_on(self.here(), call).await));
        }
        // The error of a silent shard would close the connection, which does not depend on it.
        let mut answered = Merged::whole(());
        for (shard, part) in &parts {
            if let Err(cause @ (Refusal::NoLeader | Refusal::LeaderChanged)) = part {
                answered.note(*shard, *cause);
            }
        }
        answered.complete()?;
        Ok(parts)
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
