//! The user of a session.

use super::ShardSession;
use crate::error::Refused;
use courant_engine::access::Origin;
use courant_engine::{Principal, Refusal};
use std::sync::Arc;

impl ShardSession {
    /// Returns the user and the current permissions.
    pub(crate) fn principal(&self) -> Result<Arc<Principal>, Refusal> {
        Ok(self.shard.lock().engine.principal_of(self.id).ok_or(Refusal::Closing)?.0)
    }

    /// Returns true if the user may publish messages that name another user as their sender.
    pub(crate) fn may_impersonate(&self) -> bool {
        self.principal().is_ok_and(|it| it.may_impersonate(&self.reporter.party.namespace))
    }

    /// Returns the user whose permissions apply to a schedule or a push subscription that this
    /// session sets. A session that has not logged in leaves them without an owner.
    pub(crate) fn as_owner(&self) -> Result<Option<String>, Refused> {
        let principal = self.principal()?;
        match principal.origin {
            Origin::Credential(_) => Ok(Some(principal.name.clone())),
            Origin::Process | Origin::Anonymous => Ok(None),
            Origin::Jwt(_) => Err(Refused::new(
                Refusal::NotAllowed,
                "a JWT cannot own a schedule or a push subscription, because these outlive it. An \
                 administrator can name a local user with --owner",
            )),
        }
    }
}
