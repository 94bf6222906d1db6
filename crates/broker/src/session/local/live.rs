//! Live delivery, in which the publisher's thread writes directly to the subscribers' outboxes.
//!
//! Each run of messages is encoded once per format. This needs no queue, thread switch or message
//! ID. Before a batch is admitted, its publisher waits for lagging subscribers
//! (`delivery/outbox/`).

use super::ShardSession;
use super::publish::{Backpressure, DestinationId, Outgoing, PublishBuffers, Published};
use super::way::Share;
use crate::delivery::body::LiveRun;
use crate::delivery::live_router::LiveTargets;
use crate::delivery::outlet::{LiveFormat, LiveMessage};
use crate::memory::pool::{Purpose, SMALL_BYTES_MAX};
use crate::shard::{Shard, Touched, touch};
use crate::stats::Stats;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{Engine, MessageId, Refusal};
use std::cell::Cell;
use std::sync::Arc;

/// Frames of this length are written from the shared buffer instead of being copied to each outbox.
const DIRECT_BYTES_MIN: usize = 16 << 10;
/// A thread's frame buffer is freed if its capacity is larger.
const KEEP_BYTES: usize = 1 << 20;
/// A run of small messages needs a reservation if its frames exceed this length.
const RUN_BYTES_MAX: usize = 4 * SMALL_BYTES_MAX;
/// An estimate of what a protocol adds to a payload.
const FRAMING_BYTES: usize = 1024;

thread_local! {
    /// The encoded frames of a run. It belongs to the thread, so that idle publishers hold none.
    static FRAMES: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl ShardSession {
    /// Refreshes a destination's route and live subscribers. Reading them under one lock ensures
    /// that a subscriber that moves to a queue is in one of them.
    pub(crate) fn refresh(&mut self, engine: &Engine, to: DestinationId) {
        let Some(known) = self.known.get_mut(to.0 as usize) else { return };
        known.refresh(engine, self.id);
        let Ok(route) = &known.route else {
            known.live = Arc::default();
            return;
        };
        let version = self.shard.router.version(known.slots, route);
        // For a headers exchange, `send_live` finds the subscribers of each message.
        if known.live_version != version && !route.needs_headers {
            known.live =
                self.shard.router.targets(route, (known.text.exchange(), known.text.key()));
            for queue in &known.deferred {
                let now = known.live.iter().filter(|it| it.outbox.mqtt_queue.get() != Some(queue));
                known.live = now.cloned().collect();
            }
            known.live_version = version;
        }
    }

    /// Fails if the publisher has to wait for a live subscriber of a batch with resolved routes.
    pub(crate) fn check_lagging(
        &self,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Result<(), Backpressure> {
        for run in batch.chunk_by(|one, next| one.to == next.to) {
            let known = run.first().and_then(|first| self.known.get(first.to.0 as usize));
            let Some(known) = known else { continue };
            // Check every subscriber, so that the waits for all lagging ones start now.
            for target in known.live.iter() {
                if target.outbox.is_awaited(self.shard.live_wait()) {
                    buffers.lagging = Some(Arc::clone(&target.outbox));
                }
            }
        }
        if buffers.lagging.is_some() { Err(Backpressure) } else { Ok(()) }
    }

    /// Sends the admitted messages to live subscribers and marks those that were unroutable.
    pub(crate) fn send_live(&mut self, batch: &[Outgoing<'_>], buffers: &mut PublishBuffers) {
        let mut routes = std::mem::take(&mut buffers.routes);
        let mut each = routes.drain(..);
        let mut start = 0;
        while let Some(first) = batch.get(start) {
            let Some(known) = self.known.get_mut(first.to.0 as usize) else { return };
            let length = if known.needs_headers() {
                let route = each.next().and_then(Result::ok);
                let name = (known.text.exchange(), known.text.key());
                let live = route.map(|route| self.shard.router.targets(&route, name));
                known.live = live.unwrap_or_default();
                1
            } else {
                batch[start..].iter().take_while(|message| message.to == first.to).count()
            };
            let (live, text) = (&known.live, &known.text);
            let run = start..start + length;
            start += length;
            let outcomes = &mut buffers.outcomes[run.clone()];
            if live.is_empty() {
                let is_kept = known.route.as_ref().is_ok_and(|route| route.reach() > 0);
                for published in outcomes.iter_mut().flatten().filter(|_| !is_kept) {
                    published.is_unroutable = published.queues == 0;
                }
                if known.route.as_ref().is_ok_and(|route| route.is_undeclared) {
                    outcomes.iter_mut().for_each(refuse_unheard);
                } else if !is_kept && known.is_exchange() && known.share == Share::Whole {
                    let count =
                        outcomes.iter().flatten().filter(|it| it.is_unroutable).count() as u64;
                    if count > 0 {
                        self.reporter.dropped("unroutable", known.name(), count);
                    }
                }
                continue;
            }
            if self.mode.skips_live || buffers.outcome_log.as_ref().is_some_and(|it| it.skips_live)
            {
                continue;
            }
            let (exchange, key) = (text.exchange(), text.key());
            let is_new = |outcome: &Result<Published, Refusal>| {
                matches!(outcome, Ok(Published { is_duplicate: false, .. }))
            };
            let count = outcomes.iter().filter(|outcome| is_new(outcome)).count() as u64;
            let messages = batch[run].iter().zip(&*outcomes).filter(|(_, o)| is_new(o));
            let messages = messages.map(|(Outgoing { properties, payload, .. }, outcome)| {
                (
                    LiveMessage { exchange, key, properties, payload },
                    outcome.ok().and_then(|it| it.id),
                )
            });
            let mut frames = FRAMES.take();
            frames.reserve(first.payload.len() + FRAMING_BYTES);
            let run = (count, start == batch.len());
            fan_out(&self.shard, live, &messages, run, &mut frames, &mut self.touched);
            if frames.capacity() <= KEEP_BYTES {
                frames.clear();
                FRAMES.set(frames);
            }
        }
        drop(each);
        buffers.routes = routes;
    }
}

/// Rejects a message to an undeclared topic that has no subscribers.
fn refuse_unheard(outcome: &mut Result<Published, Refusal>) {
    if outcome.is_ok_and(|published| published.is_unroutable) {
        *outcome = Err(Refusal::NoSuchTopic);
    }
}

/// This loop is a function of its own, so that its variables stay in registers.
#[inline(never)]
fn encode_all<'a>(
    format: &dyn LiveFormat,
    messages: impl Iterator<Item = (LiveMessage<'a>, Option<MessageId>)>,
    frames: &mut Vec<u8>,
) {
    for (message, id) in messages {
        format.encode_with_id(frames, &message, id);
    }
}

/// Encodes a run once per format and adds it to every target. Only the last run of a batch may be
/// written at once, because one write for several runs costs less than the copies.
fn fan_out<'a>(
    shard: &Shard,
    targets: &LiveTargets,
    messages: &(impl Iterator<Item = (LiveMessage<'a>, Option<MessageId>)> + Clone),
    (count, is_last): (u64, bool),
    frames: &mut Vec<u8>,
    touched: &mut Touched,
) {
    let mut format: Option<(u8, &[u8])> = None;
    // Drops are counted by cause.
    let (mut delivered, mut dropped) = (0, [0; 3]);
    let (mut shared, small_bytes) =
        (None, if count == 1 { SMALL_BYTES_MAX } else { RUN_BYTES_MAX });
    for target in targets.iter() {
        let wanted = (target.format.door(), target.format.prefix());
        if format != Some(wanted) {
            format = Some(wanted);
            frames.clear();
            encode_all(&*target.format, messages.clone(), frames);
        }
        let is_urgent = is_last && frames.len() >= DIRECT_BYTES_MIN;
        let (outbox, wait) = (&target.outbox, shard.live_wait());
        let added = if frames.len() > small_bytes || outbox.has_gated_live() {
            let copy =
                || LiveRun::new(messages.clone(), outbox.memory().reservation(Purpose::Live));
            let share = || shared.get_or_insert_with(copy).clone();
            outbox.gated_live((frames, is_urgent), wait, &target.format, share)
        } else {
            outbox.live((frames, is_urgent), wait)
        };
        match added {
            Ok(()) => {
                delivered += count;
                touch(touched, &target.outbox);
            }
            Err(why) => {
                dropped[why as usize] += count;
                target.note_dropped(count);
                if let Some(((first, _), reporter)) =
                    messages.clone().next().zip(target.outbox.reporter.get())
                {
                    let is_named_by_key = [b"", ALL_TOPICS.as_bytes()].contains(&first.exchange);
                    let name = if is_named_by_key { first.key } else { first.exchange };
                    reporter.dropped(why.as_str(), &String::from_utf8_lossy(name), count);
                }
            }
        }
    }
    Stats::add(&shard.stats.live_delivered, delivered);
    if dropped != [0; 3] {
        shard.stats.note_dropped(&dropped);
    }
}
