//! Writes, reads and removes the records in internal queues.
//!
//! A record is a message, but it bypasses the alarms and is not counted as published or purged.

use courant_engine::{Cause, Engine, Leaving, MessageId, Properties, Publish, Refusal};
use courant_storage::{OpenBatch, Purpose, Urgency};

use crate::admin::browse::BrowsedMessage;
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::envelope;
use crate::session::Session;
use crate::shard::Shard;

/// The number of records that are read at a time.
const PAGE: usize = 1000;
/// The largest record that may use the reserve of a full disk.
const RESERVE_RECORD_BYTES_MAX: usize = 8 << 10;
/// Records leave this much of the reserve to acks and snapshots.
const RESERVE_LEFT_BYTES_MIN: u64 = 256 << 10;

impl Session {
    /// Returns the stored form of a record.
    pub(super) fn record_body(
        &self,
        queue: &str,
        properties: &Properties<'_>,
        payload: &[u8],
    ) -> Vec<u8> {
        let (mut head, mut body) = (Vec::new(), Vec::new());
        let publisher = envelope::publisher(&self.reporter.party.user, &self.outbox.client.id);
        envelope::encode(&mut head, (b"", queue.as_bytes()), &publisher, properties);
        envelope::put_envelope(&mut body, &head, false);
        body.extend_from_slice(payload);
        body
    }

    /// Appends a record. It is on disk once [`Session::published`] returns. This fails with
    /// [`Refusal::DiskFull`] only if the disk's reserve is nearly used up.
    pub(super) async fn store_record(
        &mut self,
        queue: &str,
        body: &[u8],
        deadline_ms: Option<u64>,
    ) -> Result<MessageId, Refusal> {
        let mut purpose = Purpose::Messages { bytes: body.len() };
        loop {
            match self.append_record(queue, body, deadline_ms, purpose) {
                Err(Refusal::TooManyInFlight) => self.log_room().await,
                Err(Refusal::DiskFull) if purpose != Purpose::Upkeep && self.fits_reserve(body) => {
                    purpose = Purpose::Upkeep;
                }
                stored => return stored,
            }
        }
    }

    fn fits_reserve(&self, body: &[u8]) -> bool {
        let left_bytes = self.shard.store.usage().left_bytes;
        body.len() <= RESERVE_RECORD_BYTES_MAX
            && left_bytes.is_none_or(|bytes| bytes >= RESERVE_LEFT_BYTES_MIN)
    }

    fn append_record(
        &mut self,
        queue: &str,
        body: &[u8],
        deadline_ms: Option<u64>,
        purpose: Purpose,
    ) -> Result<MessageId, Refusal> {
        let shard = &*self.shard;
        let size = size_of_message(0, body.len())?;
        let conditions =
            conditions_of(shard.clock.now_ms(), &Properties { deadline_ms, ..Properties::NONE })?;
        let state = &mut *shard.lock_for_publish()?;
        let route = state.engine.resolve(self.id, Publish::Queue(queue))?;
        let mut admitted = Err(Refusal::Closing);
        let ticket = shard.append(Urgency::Now, purpose, &mut |open| {
            admitted = state.engine.admit(size);
            if let Ok(seq) = admitted {
                shard.put_message(open, seq, (&route, &conditions, None), |out| {
                    out.extend_from_slice(body);
                });
                state.engine.note_in_flight(size, &route.durable);
            }
        })?;
        state.wait(ticket, &self.outbox);
        self.last_ticket = ticket;
        admitted.map(|seq| MessageId { shard: shard.number, seq })
    }

    /// Removes a record. Returns false if the queue does not have it, or does not have it yet. The
    /// removal is on disk after the next [`Session::sync_settles`].
    pub(super) async fn remove_record(
        &mut self,
        queue: &str,
        id: MessageId,
    ) -> Result<bool, Refusal> {
        let leaving = match self.take_to_move(queue, id).await {
            Ok(leaving) => Leaving { cause: Cause::Acked, ..leaving },
            Err(Refusal::NoSuchMessage | Refusal::NoSuchQueue | Refusal::BodyUnreadable) => {
                return Ok(false);
            }
            Err(refusal) => return Err(refusal),
        };
        self.step(|engine, effects| engine.end_leaving(&leaving, effects))?;
        Ok(true)
    }

    /// Reads all records of a queue, the oldest first. A missing queue has none.
    pub(super) async fn read_records(
        &mut self,
        queue: &str,
    ) -> Result<Vec<BrowsedMessage>, Refusal> {
        let mut all: Vec<BrowsedMessage> = Vec::new();
        loop {
            let (page, has_more) = match self.browse(queue, all.last().map(|it| it.id), PAGE).await
            {
                Err(Refusal::NoSuchQueue) => return Ok(all),
                page => page?,
            };
            let is_last = !has_more || page.is_empty();
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Creates a shared internal queue if it is missing.
    pub(super) async fn have_internal_queue(&mut self, name: &str) -> Result<(), Refusal> {
        if self.inspect(name).is_ok() {
            return Ok(());
        }
        self.prepare_internal_queue(|shard, engine, open| {
            shard.put_internal_queue(engine, name, open);
        })
        .await
    }

    /// Appends what `put` writes, and waits until that has been applied.
    pub(crate) async fn prepare_internal_queue(
        &mut self,
        put: impl Fn(&Shard, &mut Engine, &mut OpenBatch),
    ) -> Result<(), Refusal> {
        loop {
            let appended = self.shard.update(|state| {
                let fill = &mut |open: &mut OpenBatch| put(&self.shard, &mut state.engine, open);
                let ticket = self.shard.append(Urgency::Now, Purpose::Upkeep, fill)?;
                state.wait(ticket, &self.outbox);
                Ok(ticket)
            })?;
            match appended {
                Err(Refusal::TooManyInFlight) => self.log_room().await,
                ticket => return self.outbox.committed(ticket?).await,
            }
        }
    }
}
