//! Ends a connection: stores its unacked deliveries, or ends its session, and publishes its will.

use courant::persistent::SentDelivery;
use courant::{Refusal, Verdict};

use super::deliveries::OWN;
use super::handler::Handler;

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
        // On a home, the client ID is free as soon as the session has ended.
        let is_at_home = self.session.is_at_home();
        if !is_at_home {
            self.end_session();
        }
        let stored = self.store_session(unacked).await;
        if is_at_home {
            self.end_session();
            self.session.close_and_wait().await;
        }
        if let Err(refusal) = stored
            && !refusal.is_shutdown()
        {
            let (client_id, reason) = (&*self.client_id, refusal.explain(self.state.queue()));
            tracing::warn!(client_id, reason, "cannot update an MQTT session");
        }
        // The leader publishes the wills of a home.
        if let Some(will) = self.will.take().filter(|_| !is_shutdown && !is_at_home) {
            self.leave_will(will);
        }
    }

    fn end_session(&mut self) {
        if self.is_lost {
            self.session.close_lost();
        } else {
            self.session.close();
        }
    }

    /// Deletes a session that ends with its connection, or else stores the unacked deliveries.
    async fn store_session(&mut self, unacked: Vec<SentDelivery>) -> Result<(), Refusal> {
        let is_ended = self.state.is_persistent() && self.expiry_s == 0;
        if !is_ended && !self.state.differs_from_unacked(&unacked) {
            return Ok(());
        }
        let mut writer;
        let session = if self.session.is_at_home() {
            self.session.set_credit(Some(0), None);
            &mut self.session
        } else {
            writer = self.door.state.writer_for(&self.state)?;
            writer.session()
        };
        if !is_ended {
            return self.state.save_unacked(session, unacked).await;
        }
        self.state.delete(session).await?;
        for filter in std::mem::take(&mut self.subscriptions).into_keys() {
            self.leave_group(&filter).await?;
        }
        Ok(())
    }
}
