//! What changes for a shard if it is one of several.

use super::Shard;
use courant_engine::Principal;
use courant_engine::access::Origin;

impl Shard {
    /// Returns this shard's part of a limit of its node.
    pub(super) fn share_of(&self, limit: u64) -> u64 {
        limit / u64::from(self.partition.get().map_or(1, |it| it.layout.get().wanted.max(1)))
    }

    /// Returns true if the stored users are in this shard.
    pub(super) fn stores_users(&self) -> bool {
        self.partition.get().is_none_or(|it| it.shard == 0)
    }

    /// Returns true if the grants of a session cannot change. Other nodes do not know its JWT, and
    /// keep the grants that its links were opened with.
    pub(super) fn has_fixed_grants(&self, principal: &Principal) -> bool {
        matches!(principal.origin, Origin::Jwt(_)) && self.partition.get().is_some()
    }
}
