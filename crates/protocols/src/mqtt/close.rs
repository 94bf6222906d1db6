//! Ends a connection: stores its unacked deliveries, or ends its session, and publishes its will.

use courant::persistent::router::{Closing, SessionEnd};
use courant::{Refusal, Verdict};

use super::deliveries::OWN;
use super::handler::Handler;
use super::will::Will;

impl Handler {
    /// Ends the connection. The client ID stays locked until the stored session is up to date.
    pub(super) async fn close(&mut self) {
        let outbox = self.session.outbox();
        let is_shutdown = outbox.refusal().is_some_and(Refusal::is_shutdown)
            && !outbox.is_closed_by_admin()
            && !outbox.is_cut_off();
        let (done, unacked) = {
            let mut state = self.deliveries.lock();
            state.is_closed = true;
            state.copies.clear();
            if !self.state.is_persistent() {
                // No other member may receive a `QoS` 2 message that this one may have received.
                for (_, open) in state.list(|open| open.tag != OWN && open.options.qos == 2) {
                    state.settle(open.handle, Verdict::DEAD_LETTER);
                }
            }
            (state.take_done(), state.unacked())
        };
        if !done.is_empty() {
            // Without prefetch, these acks cannot cause new deliveries.
            self.session.set_credit(Some(0), None);
            self.session.settle(&done, &mut Vec::new());
        }
        let end = if self.state.is_persistent() && self.expiry_s == 0 {
            let groups = self.subscriptions.keys().filter_map(|it| self.door.group_of(it));
            SessionEnd::Delete(groups.collect())
        } else {
            SessionEnd::Keep(unacked)
        };
        let closing = Closing { is_lost: self.is_lost, end };
        let will = if is_shutdown { None } else { self.take_will() };
        let Self { door, session, state, .. } = self;
        let queue_of = |filter: &str| door.group_of(filter);
        let leave_will = || will.into_iter().for_each(|it| Will::leave(door, it));
        let stored = door.state.close_client(session, state, closing, &queue_of, leave_will).await;
        if let Err(refusal) = stored
            && !refusal.is_shutdown()
        {
            let (client_id, reason) = (&*self.client_id, refusal.explain(self.state.queue()));
            tracing::warn!(client_id, reason, "cannot update an MQTT session");
        }
    }
}
