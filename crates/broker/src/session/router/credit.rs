//! Divides a session's prefetch among the shards that deliver to it, each of which applies a
//! prefetch by itself.

use super::Router;
use crate::session::Session;
use crate::session::local::subscribe::Held;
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
}

impl Router {
    /// Returns the shards from whose queues the session consumes.
    pub(crate) fn delivering_shards(&self) -> ShardSet {
        let linked = self.role.links().into_iter().flat_map(|it| it.subscriptions.values());
        let others = linked.filter(|it| !it.is_live).map(|it| it.shard);
        let has_own = self.local.held.values().any(|it| matches!(it, Held::Queue(..)));
        others.chain(has_own.then(|| self.local.here())).collect()
    }
}

#[doc(hidden)]
impl Session {
    /// Returns the split for the current subscriptions.
    pub fn credit_split(&self) -> CreditSplit {
        let count = if self.router.has_links() { self.router.delivering_shards().len() } else { 0 };
        CreditSplit { shards: u32::try_from(count).unwrap_or(u32::MAX) }
    }

    /// Fails if `total` would be too small to split after a subscription to this queue.
    pub fn check_credit_split(&self, queue: &str, total: usize) -> Result<(), Refusal> {
        let router = &self.router;
        let fits = !router.has_links()
            || router.delivering_shards().with(router.owner(queue)).len() <= total;
        if fits { Ok(()) } else { Err(Refusal::CrossShard) }
    }
}
