//! Publishes a message to those of its queues that have capacity for it.

use super::ShardSession;
use super::output::Overflowing;
use super::publish::DestinationId;
use super::publish_mode::{OnBlockingQueue, PartialDelivery};
use crate::shard::state::State;
use courant_engine::internal::SESSION;
use courant_engine::{Engine, NoRoom, PartialRoute, Publish, QueueId, Refusal, Route};

/// Returns true for the queue of a persistent MQTT session without a connection.
pub(crate) fn is_offline(engine: &Engine, queue: QueueId) -> bool {
    queue.is_durable()
        && engine.queue_name(queue).is_some_and(|(_, name)| name.as_str().starts_with(SESSION))
        && engine.counts(queue).is_some_and(|counts| counts.subscriptions == 0)
}

impl ShardSession {
    pub(crate) fn consumes_from(&self, to: DestinationId) -> bool {
        let engine = &self.shard.lock().engine;
        let route =
            self.known.get(to.0 as usize).and_then(|it| it.resolve(engine, self.id, None).ok());
        route.is_some_and(|route| route.queues().any(|queue| engine.consumes_from(self.id, queue)))
    }

    /// Splits a destination into the recipients on this shard that can take `bytes` at once, and
    /// the queues that are full.
    pub(crate) fn split_blocked(
        &mut self,
        to: DestinationId,
        bytes: usize,
        is_durable: bool,
    ) -> Option<(DestinationId, DestinationId)> {
        let (known, engine) = (self.known.get(to.0 as usize)?, &self.shard.lock().engine);
        let route = known.resolve(engine, self.id, None).ok().filter(|it| !it.needs_headers)?;
        let size = u32::try_from(bytes + known.text.envelope_bytes()).ok()?;
        let full = engine.without_full(&route, (size, size)).full;
        let queues = route.queues().filter(|id| is_durable || !is_offline(engine, *id));
        let (blocked, free): (Vec<_>, Vec<_>) =
            queues.partition(|id| full.contains(&(*id, Refusal::QueueFull)));
        let live = self.shard.router.targets(&route, (known.text.exchange(), known.text.key()));
        if blocked.is_empty() || free.is_empty() && live.is_empty() {
            return None;
        }
        let [now, later] = [&free, &blocked].map(|it| self.known.pinned(to, it.as_slice().into()));
        self.known.get_mut(now.0 as usize)?.deferred = blocked.into();
        self.known.get_mut(later.0 as usize)?.skips_live = true;
        Some((now, later))
    }

    /// Checks the limits of a route. Returns the remaining route if the message skips some queues,
    /// and whether that concerns the publisher. An offline session on a topic never does.
    #[inline(never)]
    pub(super) fn find_capacity(
        &self,
        state: &mut State,
        message: &Overflowing<'_>,
    ) -> Result<(Option<Box<PartialRoute>>, bool), NoRoom> {
        let Overflowing { known, route, sizes, may_hold, rule, .. } = *message;
        let engine = &mut state.engine;
        // The consumers get nothing until all homes have resumed, which must not cost a message.
        let may_wait = self.mode.on_blocking_queue == OnBlockingQueue::Wait;
        if state.is_resuming && may_wait && engine.overflows_consumed_queue(route, sizes) {
            return Err(NoRoom::Held);
        }
        if engine.find_room(route, sizes, false).is_ok() {
            return Ok((None, false));
        }
        let is_direct = matches!(known.publish(), Publish::Queue(_));
        let mut needed = route.clone();
        needed.retain(|id| is_direct || !is_offline(engine, id));
        let mut partial = Box::new(engine.without_full(route, sizes));
        self.overdraw(state, message, &mut needed, &mut partial)?;
        let engine = &mut state.engine;
        let refusal = match engine.find_room(&needed, sizes, may_hold) {
            Ok(()) => return Ok((Some(partial), false)),
            Err(NoRoom::Refused(it)) if rule != PartialDelivery::Never => it,
            Err(error) => return Err(error),
        };
        let mut full = partial.full.iter().filter(|(id, _)| !is_offline(engine, *id));
        if let Some((_, refusal)) = full.find(|(_, refusal)| !rule.tolerates(*refusal)) {
            return Err(NoRoom::Refused(*refusal));
        }
        if partial.route.reach() == 0 && known.live.is_empty() {
            return Err(NoRoom::Refused(refusal));
        }
        Ok((Some(partial), true))
    }

    /// Notes that the message `seq` takes a partial route, and returns that route.
    #[cold]
    pub(super) fn accept_partial<'r>(
        &self,
        state: &mut State,
        partial: &'r PartialRoute,
        seq: u64,
    ) -> &'r Route {
        state.report_full(&self.shard, partial);
        state.engine.expect_rejected(seq, &partial.dead_lettering);
        &partial.route
    }
}
