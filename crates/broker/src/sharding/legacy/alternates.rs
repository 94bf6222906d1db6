//! Rejects a policy whose alternate exchange would need a routing table.

use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::{PolicyRule, Refusal};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Checks the alternate of a policy against the exchanges of this shard.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckAlternate {
    rule: PolicyRule,
}

impl Call for CheckAlternate {
    const NAME: &'static str = "check_alternate";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.check_alternate_here(&self.rule).await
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
        let local = self.local();
        let admitted =
            local.shard.lock().engine.admit_policy(local.id, &Arc::new(rule.clone())).err();
        if admitted == Some(Refusal::NotAllowed) {
            return Err(Refusal::NotAllowed);
        }
        self.local().check_alternate_here(rule).await?;
        self.local_mut().ask_others(CheckAlternate { rule: rule.clone() }.request()).await
    }
}

impl ShardSession {
    async fn check_alternate_here(&self, rule: &PolicyRule) -> Result<(), Refusal> {
        self.shard.start_routing_table().await?;
        let shared = self.shard.lock().engine.shared_under_policy(self.id, rule)?;
        if shared.is_empty() { Ok(()) } else { Err(Refusal::CrossShard) }
    }
}
