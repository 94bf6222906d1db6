//! Applies changed users and roles to existing sessions.
//!
//! The users are replaced first, so that no new login gets the old permissions. Each session then
//! gets its new principal and loses whatever is no longer permitted, in small steps under the
//! shard's lock. A session whose credential was removed loses all permissions immediately and is
//! closed.

use super::Access;
use super::authenticator::Authenticator;
use crate::delivery::outbox::Outbox;
use crate::shard::{Shard, Touched, flush, touch};
use courant_engine::{Cause, Principal, Refusal, SessionId};
use std::collections::HashSet;
use std::sync::Arc;

/// The effect of a change of users and roles on existing sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Revoked {
    /// The number of sessions whose permissions changed.
    pub changed: usize,
    /// The number of sessions that were closed.
    pub closed: usize,
}

/// Replaces the users and updates all sessions.
pub(crate) fn set(authenticator: &Authenticator, shard: &Shard, access: Access) -> Revoked {
    let _one = authenticator.change();
    let access = Arc::new(access);
    authenticator.replace(Arc::clone(&access));
    let (mut revoked, mut seen) = (Revoked::default(), HashSet::new());
    // Until a session has been updated, it can start another one that inherits its old principal.
    loop {
        let before = revoked;
        let sessions = shard.lock().engine.principals();
        let unseen = sessions.into_iter().filter(|(session, _)| seen.insert(*session));
        update(shard, &access, unseen, &mut revoked);
        if revoked == before {
            shard.pushes.notify();
            return revoked;
        }
    }
}

/// Gives each of the sessions its user's current permissions.
fn update(
    shard: &Shard,
    access: &Access,
    sessions: impl Iterator<Item = (SessionId, Arc<Principal>)>,
    revoked: &mut Revoked,
) {
    for (session, before) in sessions {
        let Some(outbox) = shard.lock().outbox_of(session) else { continue };
        let now = access.current(&before);
        match now.map(|now| now.of_client(&outbox.client().id)) {
            Some(now) if now == before => {}
            Some(now) => {
                change(shard, session, &now);
                revoked.changed += 1;
            }
            None => {
                if let Some(outbox) = change(shard, session, &Arc::new(before.stripped())) {
                    shard.lock().engine.set_stalled(session, true);
                    outbox.close(Refusal::AccessRevoked);
                    outbox.flush();
                    revoked.closed += 1;
                }
            }
        }
    }
}

/// Replaces a session's principal. Returns `None` if the session has ended.
fn change(shard: &Shard, session: SessionId, now: &Arc<Principal>) -> Option<Arc<Outbox>> {
    let mut touched = Touched::new();
    let mut more = true;
    let mut told = None;
    while more {
        let mut guard = shard.lock_intact().ok()?;
        let state = &mut *guard;
        let outbox = state.outbox_of(session)?;
        more = state.engine.set_principal(session, Arc::clone(now), &mut state.effects);
        if let Some(notify) = outbox.on_permissions.get() {
            notify(Arc::clone(now));
        }
        let may = |exchange, key: &[u8]| state.engine.may_consume_from(session, exchange, key);
        for target in shard.router.revoke(&outbox, may) {
            outbox.cancel(target.tag, Cause::NotAllowed);
            touch(&mut touched, &outbox);
        }
        shard.dispatch(state, &mut touched);
        told = Some(outbox);
        drop(guard);
        flush(&touched);
        touched.clear();
    }
    told
}
