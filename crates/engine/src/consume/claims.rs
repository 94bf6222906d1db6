//! Deliveries that outlive their session, such as those of an HTTP request.

use crate::consume::settle::Closing;
use crate::delivery::Lease;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::queue::leases::Open;
use crate::state::volatile::VolatileState;
use std::collections::BTreeMap;

/// Rounds the end of a deferred claim up by less than a second, to a time that depends on its
/// lease. The log has no leases, so this tells the claim's holder from earlier ones.
pub(super) fn claim_end_ms(deadline_ms: u64, lease: Lease) -> u64 {
    const PRIME: u64 = 997;
    deadline_ms.saturating_add((lease.0 % PRIME + PRIME - deadline_ms % PRIME) % PRIME)
}

impl Engine {
    /// Ends the subscriptions of a session, and leaves its deliveries open until their deadline or
    /// until another session [settles](Self::settle_in) them. Call this before [`Self::detach`].
    pub fn leave_open(&mut self, session: SessionId) {
        let Some(who) = self.volatile.sessions.get_mut(session.0) else { return };
        for id in std::mem::take(&mut who.subscriptions) {
            let _ = self.unsubscribe(session, id);
        }
    }

    /// Like [`Self::leave_open`], but only for the claims of a session.
    pub fn leave_claims_open(&mut self, session: SessionId) {
        let VolatileState { sessions, subscriptions, .. } = &mut self.volatile;
        let Some(who) = sessions.get_mut(session.0) else { return };
        let is_claim = |id: &mut SubscriptionId| {
            who.claims == Some(*id) || subscriptions.get(id.0).is_some_and(|it| it.is_passing)
        };
        for id in who.subscriptions.extract_if(.., is_claim).collect::<Vec<_>>() {
            let _ = self.unsubscribe(session, id);
        }
    }

    /// Returns the deliveries that have outlived their sessions to their queues, delayed until
    /// their deadlines. Unlike a lease, a delay is in the log, so the next run honors it.
    pub fn defer_claims(&mut self, now_ms: u64, effects: &mut Effects) {
        self.volatile.now_ms = self.volatile.now_ms.max(now_ms);
        let VolatileState { subscriptions, sessions, leases, .. } = &self.volatile;
        let left = subscriptions.iter().filter(|(_, it)| sessions.get(it.session).is_none());
        let claims: Vec<Open> = left.flat_map(|(_, it)| leases.iter(it.open)).copied().collect();
        let earlier: BTreeMap<_, _> =
            self.volatile.restored_leases.iter().map(|(earlier, it)| (*it, *earlier)).collect();
        for Open { subscription, lease, deadline_ms, .. } in claims {
            let of_client = earlier.get(&lease).copied().unwrap_or(lease);
            let delay_ms = claim_end_ms(deadline_ms.max(now_ms), of_client) - now_ms;
            self.close((subscription, lease), &Closing::deferred(delay_ms), effects);
        }
    }
}
