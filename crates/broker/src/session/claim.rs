//! Claims, which take a single message from a queue without a subscription.

use crate::delivery::body::find;
use crate::delivery::outlet::Message;
use crate::session::Session;
use crate::shard::{Shard, reader};
use crate::stats::Stats;
use courant_engine::{Delivery, MessageId, Operation, QueueId, Refusal, Settling};
use courant_storage::{Batch, Offset, ReadError, Seq};
use std::sync::Arc;
use std::time::Duration;

/// The longest time that a claim waits for a queue chunk to be loaded.
const PAGE_PATIENCE: Duration = Duration::from_secs(10);

/// A message that was claimed without a subscription.
#[derive(Debug)]
pub struct Claimed {
    /// The message ID.
    pub id: MessageId,
    pub(crate) delivery: Delivery,
    pub(crate) batch: Arc<Batch>,
    pub(crate) at: Offset,
}

impl Claimed {
    /// Decodes the message into the form in which it is delivered to a client.
    pub fn message(&self) -> Option<Message<'_>> {
        Message::new(self.id.shard, &self.delivery, self.batch.body(self.at))
    }
}

/// A delivery, its queue, and its body if that is in memory.
type Found = (Delivery, QueueId, Option<(Arc<Batch>, Offset)>);

/// Keeps the body of a claimed message on disk while it is being read. It is dropped along with the
/// caller's future, and must not be dropped while the shard's lock is held.
struct Reading<'a> {
    shard: &'a Shard,
    seq: u64,
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.shard.lock().end_claim(self.seq);
    }
}

impl Session {
    /// Claims one message from a queue without a subscription. Corrupt messages are skipped.
    pub async fn claim(
        &mut self,
        queue: &str,
        settling: Settling,
        visibility_ms: Option<u64>,
    ) -> Result<Claimed, Refusal> {
        if let Some(shard) = self.other_shard(queue) {
            return Box::pin(self.claim_linked((shard, queue), (settling, visibility_ms))).await;
        }
        let shard = Arc::clone(&self.shard);
        loop {
            let loaded = shard.loaded.notified();
            let begun = self.begin_claim(queue, (settling, visibility_ms))?;
            let Some((delivery, from, found)) = begun else {
                let waited = tokio::time::timeout(PAGE_PATIENCE, loaded).await;
                waited.map_err(|_| Refusal::BodyUnreadable)?;
                continue;
            };
            Stats::add(&shard.stats.delivered, 1);
            let id = MessageId { shard: shard.number, seq: delivery.seq };
            let client = &self.outbox.client;
            let claimed = |batch: Arc<Batch>, at| {
                shard.trace_deliveries((client, Some(from)), &batch, &[delivery]);
                Claimed { id, delivery, batch, at }
            };
            if let Some((batch, at)) = found {
                return Ok(claimed(batch, at));
            }
            let reading = Reading { shard: &shard, seq: delivery.seq };
            let read = {
                let shard = Arc::clone(&shard);
                move || reader::read(&*shard.store, shard.number, &[delivery])
            };
            let (batch, failed) = crate::threads::blocking(read).await;
            drop(reading);
            if let Some(at) = find(&batch, shard.number, delivery.seq) {
                return Ok(claimed(batch, at));
            }
            shard.unreadable(Some(self.id), &failed);
            shard.stop_if_database_lost(&failed)?;
            if failed.iter().any(|(_, error)| matches!(error, ReadError::Io { .. })) {
                return Err(Refusal::BodyUnreadable);
            }
        }
    }

    /// Claims a message, or returns `None` if a queue chunk has to be loaded first.
    fn begin_claim(
        &mut self,
        queue: &str,
        options: (Settling, Option<u64>),
    ) -> Result<Option<Found>, Refusal> {
        let shard = Arc::clone(&self.shard);
        shard.update_with(&mut self.touched, |state| {
            let now_ms = shard.clock.now_ms();
            let id = state.engine.queue_of(self.id, Operation::Consume, queue)?;
            let effects = &mut state.effects;
            let claimed = state.engine.claim(self.id, id, options, now_ms, effects)?;
            Ok(claimed.map(|delivery| {
                state.time_in_queue.observe(state.timeline.age_ms(delivery.seq) * 1000, 1);
                let found = if delivery.durable {
                    shard.store.cached(shard.lane(), Seq(delivery.seq))
                } else {
                    state.transient.find(delivery.seq).and_then(|batch| {
                        Some((Arc::clone(batch), find(batch, shard.number, delivery.seq)?))
                    })
                };
                if found.is_none() {
                    *state.claimed.entry(delivery.seq).or_default() += 1;
                }
                (delivery, id, found)
            }))
        })?
    }
}
