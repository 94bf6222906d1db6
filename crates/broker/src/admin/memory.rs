//! Reports what holds the broker's memory, in `stats` and in `explain`.

use crate::admin::explain::Finding;
use crate::memory::parts::Parts;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::Refusal;
use courant_engine::collections::OrderBy as _;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// `explain` names the parts that take at least this much.
const NAMED_BYTES_MIN: u64 = 1 << 20;

/// Returns the parts of a shard's memory.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadMemory;

impl Call for ReadMemory {
    const NAME: &'static str = "memory_at";
    type Reply = Result<Parts, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.memory_parts()
    }
}

impl ShardSession {
    /// It requires the same permission as the counters.
    fn memory_parts(&self) -> Result<Parts, Refusal> {
        self.stats().map(|_| self.shard.memory.parts.lock().clone())
    }
}

impl Session {
    /// Returns the sums of all shards that report their parts. Release 0.4.0 does not.
    async fn merged_memory(&self) -> Parts {
        let mut sums = self.local().memory_parts().unwrap_or_default();
        for (_, parts) in self.router.gather(ReadMemory.request()).await {
            sums.add(&parts.flatten().unwrap_or_default());
        }
        sums
    }

    /// Returns a counter for each part of the memory.
    pub(super) async fn memory_counters(&self) -> Vec<(String, u64)> {
        let parts = self.merged_memory().await;
        parts
            .iter()
            .map(|(part, bytes)| (format!("memory_{}_bytes", part.as_str()), bytes))
            .collect()
    }

    /// Names the large parts of the memory, if there are any.
    pub(super) async fn explain_memory(&self) -> Option<Finding> {
        let parts = self.merged_memory().await;
        let mut large: Vec<_> =
            parts.iter().filter(|(_, bytes)| *bytes >= NAMED_BYTES_MIN).collect();
        large.order_by_key(|(_, bytes)| Reverse(*bytes));
        let named = large
            .iter()
            .map(|(part, bytes)| format!("{} ({} MiB)", part.description(), bytes >> 20));
        let sentence = format!("Memory is held by {}.", named.collect::<Vec<_>>().join(", "));
        (!large.is_empty()).then(|| Finding::new(sentence, "courant stats"))
    }
}
