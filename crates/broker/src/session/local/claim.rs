//! Claims, which take a single message from a queue without a subscription.

use super::{ShardSession, page_loaded};
use crate::delivery::body::find;
use crate::delivery::outlet::Message;
use crate::memory::pool::SMALL_BYTES_MAX;
use crate::platform::tasks;
use crate::shard::receiver::Received;
use crate::shard::{Shard, reader};
use crate::stats::Stats;
use courant_engine::{
    Delivery, Handle, Lease, MessageId, Operation, QueueId, Refusal, Settling, Verdict,
};
use courant_storage::{Batch, Offset, Seq};
use std::sync::Arc;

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

/// Deliveries whose leases are suspended during a read. It is dropped along with the caller's
/// future, and must not be dropped while the shard's lock is held.
struct Reading<'a> {
    shard: &'a Shard,
    received: &'a [Received],
    /// The number of deliveries that get the verdict. The others are requeued, and not counted.
    complete: usize,
    verdict: Option<Verdict>,
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let now_ms = self.shard.clock.now_ms();
        let _ = self.shard.update(|state| {
            for (at, (delivery, _)) in self.received.iter().enumerate() {
                let verdict =
                    if at < self.complete { self.verdict } else { Some(Verdict::Snooze(0)) };
                state.engine.end_read(handle(delivery), verdict, now_ms, &mut state.effects);
            }
        });
    }
}

fn handle(delivery: &Delivery) -> Handle {
    Handle { seq: delivery.seq, lease: delivery.lease }
}

fn is_small(delivery: &Delivery) -> bool {
    delivery.size as usize <= SMALL_BYTES_MAX
}

impl ShardSession {
    /// Claims one message from a queue without a subscription.
    pub(crate) async fn claim(
        &mut self,
        queue: &str,
        settling: Settling,
        visibility_ms: Option<u64>,
    ) -> Result<Claimed, Refusal> {
        let shard = Arc::clone(&self.shard);
        loop {
            let loaded = shard.loaded.notified();
            let begun = self.begin_claim(queue, (settling, visibility_ms))?;
            let Some((delivery, from, found)) = begun else {
                page_loaded(loaded).await?;
                continue;
            };
            Stats::add(&shard.stats.delivered, 1);
            let is_auto = settling == Settling::Auto;
            if let Some((batch, _)) = &found {
                shard.trace_deliveries((&self.outbox.client, Some(from)), batch, &[delivery]);
            }
            let claimed = if is_small(&delivery)
                && let Some((batch, at)) = found
            {
                let id = MessageId { shard: shard.number, seq: delivery.seq };
                Some(Claimed { id, delivery, batch, at })
            } else {
                let verdict = if is_auto { Verdict::Ack } else { Verdict::Extend(visibility_ms) };
                self.with_bodies(from, &[(delivery, found)], Some(verdict)).await?.pop()
            };
            if let Some(claimed) = claimed {
                let lease = if is_auto { Lease::NONE } else { delivery.lease };
                return Ok(Claimed { delivery: Delivery { lease, ..delivery }, ..claimed });
            }
        }
    }

    /// Reads the bodies that are not in memory, and then applies `verdict` or restarts the leases.
    /// Corrupt messages are left out. After an I/O error, that message and the later ones return to
    /// their queue.
    pub(super) async fn with_bodies(
        &self,
        queue: QueueId,
        received: &[Received],
        verdict: Option<Verdict>,
    ) -> Result<Vec<Claimed>, Refusal> {
        let on_disk = received.iter().filter(|(_, body)| body.is_none());
        let on_disk: Vec<_> = on_disk.map(|(delivery, _)| *delivery).collect();
        let (mut loaded, mut complete) = (None, received.len());
        let bytes = received.iter().map(|(delivery, _)| delivery.size as usize).sum();
        if verdict.is_some() || !on_disk.is_empty() || !self.outbox.reservation().try_grow(bytes) {
            let mut reading = Reading { shard: &self.shard, received, complete: 0, verdict };
            self.shard.update(|state| {
                for (delivery, _) in received {
                    state.engine.begin_read(handle(delivery));
                }
            })?;
            let _memory = self.outbox.reserve(bytes).await?;
            let (shard, session, wanted) = (Arc::clone(&self.shard), self.id, on_disk.clone());
            let read = move || reader::read(&shard, session, &wanted);
            let (batch, count) = tasks::blocking(read).await?;
            complete = received.iter().take_while(|it| Some(&it.0) != on_disk.get(count)).count();
            if complete == 0 {
                return Err(Refusal::BodyUnreadable);
            }
            let to = (&self.outbox.client, Some(queue));
            self.shard.trace_deliveries(to, &batch, &on_disk[..count]);
            reading.complete = complete;
            drop(reading);
            loaded = Some(batch);
        }
        let shard = self.shard.number;
        let claimed = |(delivery, body): &Received| {
            let (batch, at) = body.clone().or_else(|| {
                let batch = loaded.clone()?;
                find(&batch, shard, delivery.seq).map(|at| (batch, at))
            })?;
            let id = MessageId { shard, seq: delivery.seq };
            Some(Claimed { id, delivery: *delivery, batch, at })
        };
        Ok(received[..complete].iter().filter_map(claimed).collect())
    }

    /// Claims a message, or returns `None` if a queue chunk has to be loaded first.
    fn begin_claim(
        &mut self,
        queue: &str,
        (settling, visibility_ms): (Settling, Option<u64>),
    ) -> Result<Option<Found>, Refusal> {
        let shard = Arc::clone(&self.shard);
        shard.update_with(&mut self.touched, |state| {
            let now_ms = shard.clock.now_ms();
            let id = state.engine.queue_of(self.id, Operation::Consume, queue)?;
            // A message is acked only once its body is loaded and there is memory to send it.
            let options = (Settling::Manual, visibility_ms);
            let effects = &mut state.effects;
            let claimed = state.engine.claim(self.id, id, options, now_ms, effects)?;
            Ok(claimed.map(|delivery| {
                state.time_in_queue.observe(state.timeline.age_ms(delivery.seq) * 1000, 1);
                let found = if delivery.durable {
                    // A large body is read once there is memory for it.
                    shard
                        .store
                        .cached(shard.lane(), Seq(delivery.seq))
                        .filter(|_| is_small(&delivery))
                } else {
                    state.transient.find(delivery.seq).and_then(|batch| {
                        Some((Arc::clone(batch), find(batch, shard.number, delivery.seq)?))
                    })
                };
                if found.is_some() && is_small(&delivery) && settling == Settling::Auto {
                    let ack = Some(Verdict::Ack);
                    state.engine.end_read(handle(&delivery), ack, now_ms, &mut state.effects);
                }
                (delivery, id, found)
            }))
        })?
    }
}
