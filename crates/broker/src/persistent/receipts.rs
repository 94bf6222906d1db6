//! Receipts, which make a copy from another system into the broker happen exactly once.
//!
//! A relay publishes a batch together with a receipt that lists the batch's origin. It then removes
//! the originals and clears the receipt. After a crash, the remaining receipts identify the
//! originals that have already been published.

use crate::session::local::ShardSession;
use std::sync::Arc;

use courant_engine::internal::RECEIPTS;
use courant_engine::{MessageId, Properties, Publish, Refusal};

use super::Persistent;
use crate::limits::SHARD;
use crate::message::admission::size_of_message;
use crate::session::Session;
use crate::session::embedded::EmbeddedSession;
use crate::session::local::publish::Outgoing;
use crate::session::local::transaction::{TransactionError, With};
use crate::sharding::messages::receipts::ShardReceipts;

/// The number of receipts that are listed at a time.
const PAGE: usize = 1000;

/// The receipts of one relay. They are in an internal queue that no client can reach, whatever its
/// permissions. Only one task at a time may use the receipts with a given ID.
#[derive(Debug)]
pub struct Receipts {
    writer: EmbeddedSession,
    queue: String,
}

impl Persistent {
    /// Returns the receipts with this ID. This does not create their queue.
    pub fn receipts(&self, id: &str) -> Result<Receipts, Refusal> {
        let queue = format!("{RECEIPTS}{id}");
        Ok(Receipts { writer: self.writer(&[&queue])?, queue })
    }
}

impl Receipts {
    /// Returns true if [`Self::confirm_ownership`] has ever succeeded for this ID in this store.
    pub fn exists(&mut self) -> bool {
        self.writer.session().inspect(&self.queue).is_ok()
    }

    /// Creates the queue if it is missing, and commits an empty receipt.
    ///
    /// Success proves that this broker still owned its store after the call began, and that every
    /// earlier transaction is visible to [`Self::read`].
    pub async fn confirm_ownership(&mut self) -> Result<(), Refusal> {
        let writer = self.writer.session();
        writer.local_mut().have_internal_queue(&self.queue).await?;
        let body = writer.local().record_body(&self.queue, &Properties::NONE, b"");
        writer.store_record(&self.queue, &body, None).await?;
        writer.published().await
    }

    /// Atomically publishes a batch through `session` and stores a receipt. Both are on disk once
    /// [`Session::published`] returns. After an error, neither was stored.
    ///
    /// The session's permissions and quotas apply to the messages, but not to the receipt. A
    /// message for an exchange fails with [`Refusal::NoSuchBinding`] if it would reach neither a
    /// queue nor a live subscriber.
    pub async fn publish(
        &mut self,
        session: &mut Session,
        batch: &[Outgoing<'_>],
        receipt: &[u8],
    ) -> Result<(), TransactionError> {
        let rejected = |refusal| TransactionError { place: batch.len(), refusal };
        let writer = self.writer.session();
        let body = writer.local().record_body(&self.queue, &Properties::NONE, receipt);
        size_of_message(0, body.len()).map_err(rejected)?;
        let local = writer.local();
        let route = local.shard.lock().engine.resolve(local.id, Publish::Queue(&self.queue));
        let record = Arc::new((route.map_err(rejected)?, body));
        session.local_mut().publish_with(batch, With::Record(record)).await
    }

    /// Returns all receipts that are not empty, the oldest first. Fails if one cannot be read.
    pub async fn read(&mut self) -> Result<Vec<Vec<u8>>, Refusal> {
        self.writer.session().read_receipts(&self.queue).await
    }

    /// Removes all receipts. This does not wait for the disk, so a crash can bring them back.
    pub async fn clear(&mut self) -> Result<(), Refusal> {
        self.keep_last(0).await
    }

    /// Works like [`Self::clear`], but keeps the `count` most recent receipts.
    pub async fn keep_last(&mut self, count: usize) -> Result<(), Refusal> {
        let mut ids = self.writer.session().local_mut().receipt_ids(&self.queue).await?;
        ids.truncate(ids.len().saturating_sub(count));
        for id in ids {
            self.writer.session().remove_record(&self.queue, id).await?;
        }
        Ok(())
    }

    /// Opens the receipts with this ID on all shards, or returns `None` if there is only one. The
    /// result then replaces [`Self::publish`], [`Self::read`] and [`Self::clear`], and every
    /// earlier result for this ID stops working.
    pub async fn on_all_shards(&mut self) -> Result<Option<ShardReceipts>, Refusal> {
        ShardReceipts::of(self.writer.session().local(), &self.queue).await
    }
}

impl Session {
    pub(crate) async fn read_receipts(&mut self, queue: &str) -> Result<Vec<Vec<u8>>, Refusal> {
        let records = self.read_records(queue).await?;
        // Reading skips corrupt records, and a skipped receipt would cause duplicates.
        let is_read = |id: &MessageId| records.iter().any(|record| record.id == *id);
        if !self.local_mut().receipt_ids(queue).await?.iter().all(is_read) {
            return Err(Refusal::BodyUnreadable);
        }
        let receipts = records.iter().map(|record| record.payload().to_vec());
        Ok(receipts.filter(|receipt| !receipt.is_empty()).collect())
    }
}

impl ShardSession {
    pub(crate) async fn receipt_ids(&mut self, queue: &str) -> Result<Vec<MessageId>, Refusal> {
        let mut ids: Vec<MessageId> = Vec::new();
        loop {
            let after = ids.last().map_or(0, |id| id.seq);
            let part = self.see(queue, (after, PAGE), false).await?;
            ids.extend(part.messages.iter().map(|seen| MessageId { shard: SHARD, seq: seen.seq }));
            if !part.has_more {
                return Ok(ids);
            }
        }
    }
}
