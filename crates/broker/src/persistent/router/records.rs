//! Writes and removes the records of the MQTT state, here or on the leader.

use crate::persistent::ClientState;
use crate::persistent::records::{Appender, RemoveRecord, StoreRecords};
use crate::session::Session;
use crate::session::call::Call as _;
use courant_engine::{MessageId, Refusal};
use serde_bytes::ByteBuf;
use std::sync::Arc;

impl Session {
    /// Returns an object that appends records on behalf of this session.
    pub(in crate::persistent) fn appender(&self) -> Appender {
        let local = self.local();
        let (shard, outbox) = (Arc::clone(&local.shard), Arc::clone(&local.outbox));
        let link = self.router.link_of_home().cloned();
        Appender { shard, session: local.id, outbox, link, urgency: local.buffers.urgency() }
    }

    /// Appends a record. It is on disk once [`Session::published`] returns. This fails with
    /// [`Refusal::DiskFull`] only if the disk's reserve is nearly used up.
    pub(crate) async fn store_record(
        &mut self,
        queue: &str,
        body: &[u8],
        deadline_ms: Option<u64>,
    ) -> Result<MessageId, Refusal> {
        if !self.is_at_home() {
            return self.store_record_here(queue, body, deadline_ms).await;
        }
        let records = vec![(ByteBuf::from(body), None)];
        self.delegate(StoreRecords { queue, records }).await??.pop().ok_or(Refusal::NotSupported)?
    }

    /// Removes a record. Returns false if the queue does not have it, or does not have it yet. The
    /// removal is on disk after the next [`Session::sync_settles`].
    pub(crate) async fn remove_record(
        &mut self,
        queue: &str,
        id: MessageId,
    ) -> Result<bool, Refusal> {
        if !self.is_at_home() {
            return self.remove_record_here(queue, id).await;
        }
        self.router.notify_until_committed(&RemoveRecord { queue, id }.request());
        Ok(true)
    }
}

impl ClientState {
    /// Removes the records of a `QoS` 2 message that the client has released. That is on disk after
    /// the next [`Session::sync_settles`].
    #[doc(hidden)]
    pub async fn remove_released(
        &self,
        session: &mut Session,
        records: impl Iterator<Item = MessageId> + Send,
    ) -> Result<(), Refusal> {
        // A home does not learn that a record was too new to be removed.
        if session.is_at_home() {
            session.published().await?;
        }
        for record in records {
            self.remove_delivery(session, Some(record)).await?;
        }
        Ok(())
    }
}
