//! Changes to prefetch limits. `state/credit.rs` describes how they are counted.

use crate::collections::slab::Key;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::state::subscription::Share;

impl Engine {
    /// Lets so much of a session be open at a time, over all its subscriptions; `None` means no
    /// bound. What is open stays so.
    pub fn set_credit(&mut self, session: SessionId, messages: Option<u32>, bytes: Option<u64>) {
        let Some(who) = self.volatile.sessions.get_mut(session.0) else { return };
        who.credit.set(messages, bytes);
        if !who.is_counted {
            who.is_counted = true;
            let claims = who.claims;
            for id in who.subscriptions.iter().filter(|id| claims != Some(**id)) {
                let subscription = self.volatile.subscriptions.get_mut(id.0);
                if let Some(subscription) = subscription.filter(|it| !it.is_acked_by_node) {
                    subscription.share = Share::Counted;
                    who.credit.open(subscription.credit.messages, subscription.credit.bytes);
                }
            }
        }
        self.feed(session.0);
    }

    /// Gives the starved subscriptions of a session their turns, in the order in which they lost
    /// them, if there is room.
    pub(crate) fn feed(&mut self, session: Key) {
        let Some(who) = self.volatile.sessions.get_mut(session) else { return };
        if who.starved.is_empty() || !who.credit.has_room() {
            return;
        }
        for id in std::mem::take(&mut who.starved) {
            if let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) {
                subscription.share = Share::Counted;
                self.offer_turn(id);
            }
        }
    }
}
