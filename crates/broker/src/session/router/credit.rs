//! Divides a session's prefetch among the shards that deliver to it, each of which applies a
//! prefetch by itself.

use super::Router;
use crate::session::Session;
use courant_engine::Refusal;
use courant_engine::partition::ShardSet;

/// Converts a limit on all of a session's unacked messages into its prefetch.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CreditSplit {
    shards: u32,
}

impl CreditSplit {
    /// Returns the prefetch that keeps the session within `total`.
    #[inline]
    pub fn prefetch_for(self, total: u32) -> u32 {
        if self.shards > 1 { (total / self.shards).max(total.min(1)) } else { total }
    }

    /// Fails if `total` is too small to give each shard a part.
    pub fn check(self, total: u32) -> Result<(), Refusal> {
        if self.shards <= total { Ok(()) } else { Err(Refusal::CrossShard) }
    }
}

impl Router {
    /// Returns the shards from whose queues the session consumes, if it has links.
    pub(crate) fn delivering_shards(&self) -> ShardSet {
        self.role.links().into_iter().flat_map(|it| it.queue_shards.values().copied()).collect()
    }
}

#[doc(hidden)]
impl Session {
    /// Returns the split for the current subscriptions, and for those to come from these queues.
    pub fn credit_split<'a>(&self, further: impl Iterator<Item = &'a str>) -> CreditSplit {
        let router = &self.router;
        if self.shards().len() == 1 {
            return CreditSplit::default();
        }
        let shards = further.fold(router.delivering_shards(), |all, it| all.with(router.owner(it)));
        CreditSplit { shards: u32::try_from(shards.len()).unwrap_or(u32::MAX) }
    }
}
