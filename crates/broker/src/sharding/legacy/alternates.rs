//! Rejects a policy whose alternate exchange would need a routing table.

use crate::session::Session;
use courant_engine::{PolicyRule, Refusal};
use std::sync::Arc;

crate::delivery::link::calls! {
    /// Checks the alternate of a policy against the exchanges of this shard.
    pub(crate) async fn check_alternate(session, rule: PolicyRule) -> Result<(), Refusal> {
        session.check_alternate_here(&rule).await
    }
}

impl Session {
    /// Checks on all shards that a policy's alternate stays within one shard. Call this before
    /// setting the policy.
    pub(crate) async fn check_alternate_policy(
        &mut self,
        rule: &PolicyRule,
    ) -> Result<(), Refusal> {
        if !self.is_sharded() || self.is_at_home() || rule.alternate.is_none() {
            return Ok(());
        }
        let admitted =
            self.shard.lock().engine.admit_policy(self.id, &Arc::new(rule.clone())).err();
        if admitted == Some(Refusal::NotAllowed) {
            return Err(Refusal::NotAllowed);
        }
        self.check_alternate_here(rule).await?;
        self.ask_others(request::check_alternate(rule.clone())).await
    }

    async fn check_alternate_here(&self, rule: &PolicyRule) -> Result<(), Refusal> {
        self.shard.start_routing_table().await?;
        let shared = self.shard.lock().engine.shared_under_policy(self.id, rule)?;
        if shared.is_empty() { Ok(()) } else { Err(Refusal::CrossShard) }
    }
}
