//! Live delivery, in which the publisher's thread writes directly to the subscribers' outboxes.
//!
//! Each run of messages is encoded once per format. This needs no queue, thread switch or message
//! ID. Before a batch is admitted, its publisher waits for lagging subscribers
//! (`delivery/outbox/`).

use super::ShardSession;
use super::outcome_log::OutcomeLog;
use super::publish::{Backpressure, DestinationId, Outgoing, PublishBuffers, Published};
use super::route_cache::CachedRoute;
use super::way::Share;
use crate::delivery::fan_out::{Run, fan_out, find_lagging};
use crate::delivery::outlet::LiveMessage;
use crate::shard::Shard;
use crate::stats::losses::Reporter;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{Engine, Refusal};
use std::sync::Arc;

/// `explain` gets one in so many of the topics without subscribers. A prime is unlikely to fit the
/// cycle in which a client publishes to its topics.
const UNHEARD_STRIDE: u32 = 17;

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
            find_lagging(&known.live, self.shard.live_wait(), &mut buffers.lagging);
        }
        if buffers.lagging.is_some() { Err(Backpressure) } else { Ok(()) }
    }

    /// Returns true if live subscribers may have the current messages from an earlier leader.
    #[inline]
    pub(super) fn is_resent(&self, outcome_log: Option<&OutcomeLog>) -> bool {
        self.mode.skips_live || outcome_log.is_some_and(|it| it.skips_live)
    }

    /// Sends the admitted messages to live subscribers and marks those that were unroutable.
    pub(crate) fn send_live(&mut self, batch: &[Outgoing<'_>], buffers: &mut PublishBuffers) {
        let mut routes = std::mem::take(&mut buffers.routes);
        let mut each = routes.drain(..);
        let (mut start, is_resent) = (0, self.is_resent(buffers.outcome_log.as_deref()));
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
                if !is_kept && known.share == Share::Whole {
                    let count = outcomes.iter().flatten().filter(|it| it.is_unroutable).count();
                    let to = (&self.reporter, &*self.shard);
                    report_unheard(known, count as u64, &mut self.unheard, to);
                }
                if known.route.as_ref().is_ok_and(|route| route.is_undeclared) {
                    outcomes.iter_mut().for_each(refuse_unheard);
                }
                continue;
            }
            if is_resent {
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
                    outcome.as_ref().ok().and_then(|it| it.id),
                )
            });
            let (payload_bytes, is_last) = (first.payload.len(), start == batch.len());
            let run = Run { messages, count, payload_bytes, is_last };
            let copies = fan_out(live, &run, self.shard.live_wait(), &mut self.touched);
            copies.count_in(&self.shard.stats);
        }
        drop(each);
        buffers.routes = routes;
    }
}

/// Reports the messages of a run that have reached nobody. `runs` counts those to MQTT topics.
fn report_unheard(
    known: &CachedRoute,
    count: u64,
    runs: &mut u32,
    (reporter, shard): (&Reporter, &Shard),
) {
    let (Ok(route), 1..) = (&known.route, count) else { return };
    if route.is_undeclared {
        reporter.rejected(Refusal::NoSuchTopic, known.object(), count, shard.clock.now_ms());
    } else if known.is_exchange() || route.is_deserted {
        reporter.unroutable(known.name(), known.text.key(), count);
    } else if known.text.exchange() == ALL_TOPICS.as_bytes() {
        if runs.is_multiple_of(UNHEARD_STRIDE) {
            reporter.unheard(known.text.key(), shard.clock.now_ms());
        }
        *runs = runs.wrapping_add(1);
    }
}

/// Rejects a message to an undeclared topic that has no subscribers.
fn refuse_unheard(outcome: &mut Result<Published, Refusal>) {
    if outcome.is_ok_and(|published| published.is_unroutable) {
        *outcome = Err(Refusal::NoSuchTopic);
    }
}
