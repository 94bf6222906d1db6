//! Ends a connection: stores its unacked deliveries, or ends its session, and publishes its will.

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
        if self.is_lost {
            self.session.close_lost();
        } else {
            self.session.close();
        }
        let stored = if self.state.is_persistent() && self.expiry_s == 0 {
            self.delete_session().await
        } else if self.state.differs_from_unacked(&unacked) {
            match self.door.state().writer_for(&self.state) {
                Ok(mut writer) => self.state.save_unacked(writer.session(), unacked).await,
                Err(refusal) => Err(refusal),
            }
        } else {
            Ok(())
        };
        if let Err(refusal) = stored
            && !refusal.is_shutdown()
        {
            let (client_id, reason) = (&*self.client_id, refusal.explain(self.state.queue()));
            tracing::warn!(client_id, reason, "cannot update an MQTT session");
        }
        if let Some(will) = self.will.take()
            && !is_shutdown
        {
            self.leave_will(will);
        }
    }

    async fn delete_session(&mut self) -> Result<(), Refusal> {
        let mut writer = self.door.state().writer_for(&self.state)?;
        self.state.delete(writer.session()).await?;
        for filter in std::mem::take(&mut self.subscriptions).into_keys() {
            self.leave_group(&filter).await?;
        }
        Ok(())
    }
}
