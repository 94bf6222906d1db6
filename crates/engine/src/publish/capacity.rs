//! Checks that the queues of a route have capacity for a message.
//!
//! Messages that are admitted but not yet applied count toward the limits. What happens at a limit
//! depends on the queue's `overflow` setting:
//!
//! - `reject`: the message is rejected. [`Engine::without_full`] finds the queues that remain.
//! - `block`: the publisher waits until [`Engine::has_new_room`] returns true.
//! - `drop-oldest`: the message is accepted, and [`Engine::drop_overflow`] drops ready messages.
//!
//! A route knows whether any of its queues has a limit, so other routes skip these checks.

use crate::effect::Effects;
use crate::engine::Engine;
use crate::limits::STEP_MESSAGES_MAX;
use crate::name::QueueId;
use crate::queue::{Need, Overflow, Queue};
use crate::refusal::Refusal;
use crate::state::route::Route;

/// Why a message is not admitted into its queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::From)]
pub enum NoRoom {
    /// It is refused.
    #[from]
    Refused(Refusal),
    /// Its publisher is to wait.
    Held,
}

/// The route of a message that some queues reject.
#[derive(Debug)]
pub struct PartialRoute {
    /// The route without the queues in `full`.
    pub route: Route,
    /// The queues that reject the message, each with the reason.
    pub full: Vec<(QueueId, Refusal)>,
    /// The queues that reject the message, but have to receive it in order to dead-letter it.
    pub dead_lettering: Vec<QueueId>,
}

/// Returns the reason why a queue does not take a message with this total size and body size.
fn lacks_capacity(queue: &Queue, route: &Route, (size, body): (u32, u32)) -> Option<Refusal> {
    let settings = &queue.policies;
    let is_above_capacity = settings.max_bytes.is_some_and(|max| u64::from(size) > max);
    if settings.max_message_bytes.is_some_and(|max| body > max)
        || is_above_capacity && !settings.follows_rabbitmq()
    {
        return Some(Refusal::MessageTooLargeForQueue);
    }
    let size = if settings.counts_bodies() { body } else { size };
    let is_full = settings.overflow != Overflow::DropOldest && queue.is_full(size);
    // Moves have to pass, or a redrive or a cycle of dead-letter queues would wait forever.
    (is_full || queue.is_full_of_dead_letters && !route.is_forwarded).then_some(Refusal::QueueFull)
}

impl Engine {
    /// Returns true if a queue rejects publishers because too many of its dead letters wait.
    pub fn is_full_of_dead_letters(&self, id: QueueId) -> bool {
        self.queues.get(id).is_some_and(|it| it.is_full_of_dead_letters)
    }

    /// Notes the number and the size of a queue's dead letters that wait for their destination.
    /// While they alone reach a limit that an operator policy has set, publishers find it full.
    pub fn note_waiting_dead_letters(&mut self, id: QueueId, count: u64, bytes: u64) {
        let durable = &self.durable;
        self.queues.edit(id, |queue| {
            let is_waiting = count > 0;
            queue.dead.held_by_mover = count;
            let (count, bytes) = queue.with_untaken_dead_letters(count, bytes);
            queue.is_full_of_dead_letters = is_waiting
                && durable.applied(queue, queue.own_settings()).operator_policy.is_some_and(|it| {
                    it.limit("max_length").is_some_and(|max| count >= max)
                        || it.limit("max_bytes").is_some_and(|max| bytes >= max)
                });
        });
    }

    /// Returns true if every queue of a route has room for a message: its bytes with properties,
    /// and those of its body, which alone a limit of one message is about. With `may_hold` a full
    /// queue that blocks asks for the publisher to wait; otherwise it refuses.
    #[inline]
    pub fn find_room(
        &mut self,
        route: &Route,
        bytes: (u32, u32),
        may_hold: bool,
    ) -> Result<(), NoRoom> {
        if route.is_limited { self.find_limited_room(route, bytes, may_hold) } else { Ok(()) }
    }

    /// Returns true if a message would exceed the limit of a queue that has consumers.
    pub fn overflows_consumed_queue(&self, route: &Route, (size, body): (u32, u32)) -> bool {
        route.queues().filter_map(|id| self.queues.get(id)).any(|queue| {
            let size = if queue.policies.counts_bodies() { body } else { size };
            queue.is_limited && !queue.consumers.all.is_empty() && queue.is_full(size)
        })
    }

    fn find_limited_room(
        &mut self,
        route: &Route,
        (size, body): (u32, u32),
        may_hold: bool,
    ) -> Result<(), NoRoom> {
        let Self { queues, volatile, .. } = self;
        let mut verdict = Ok(());
        let first_held = volatile.held.len();
        for id in route.queues() {
            let Some(queue) = queues.get(id).filter(|queue| queue.is_limited) else {
                continue;
            };
            let Some(refusal) = lacks_capacity(queue, route, (size, body)) else { continue };
            if refusal != Refusal::QueueFull {
                volatile.held.truncate(first_held);
                return Err(NoRoom::Refused(refusal));
            }
            if may_hold && queue.makes_publisher_wait() {
                if verdict.is_ok() {
                    verdict = Err(NoRoom::Held);
                }
                let size = if queue.policies.counts_bodies() { body } else { size };
                volatile.held.push((id, size, u64::MAX));
            } else {
                verdict = Err(NoRoom::Refused(Refusal::QueueFull));
            }
        }
        if verdict != Err(NoRoom::Held) {
            volatile.held.truncate(first_held);
        }
        verdict
    }

    /// Splits a route for a message that some of its queues reject.
    pub fn without_full(&self, route: &Route, bytes: (u32, u32)) -> PartialRoute {
        let (mut full, mut dead_lettering) = (Vec::new(), Vec::new());
        for queue in route.queues().filter_map(|id| self.queues.get(id)) {
            match lacks_capacity(queue, route, bytes) {
                Some(Refusal::QueueFull) if queue.dead_letters_rejections() => {
                    dead_lettering.push(queue.id);
                }
                Some(refusal) => full.push((queue.id, refusal)),
                None => {}
            }
        }
        let mut route = route.clone();
        route.retain(|id| full.binary_search_by_key(&id, |(id, _)| *id).is_err());
        PartialRoute { route, full, dead_lettering }
    }

    /// Makes queues dead-letter a message as soon as it arrives.
    pub fn expect_rejected(&mut self, seq: u64, queues: &[QueueId]) {
        for id in queues {
            self.queues.edit(*id, |queue| queue.expect_rejected(seq));
        }
    }

    /// Returns how long a queue has been blocking its publishers without a break. Call it right
    /// after that queue has caused [`NoRoom::Held`].
    pub fn blocked_for_ms(&mut self, now_ms: u64) -> u64 {
        let Some((queue, _, since_ms)) = self.volatile.held.last_mut() else { return 0 };
        *since_ms = now_ms.min(*since_ms);
        let queue = *queue;
        let all = self.volatile.held.iter().filter(|(id, ..)| *id == queue);
        all.map(|(.., since_ms)| now_ms.saturating_sub(*since_ms)).max().unwrap_or(0)
    }

    /// Returns true if a queue for which a publisher was held has room again, or is gone. It is
    /// forgotten then: who still has no room is held again.
    pub fn has_new_room(&mut self) -> bool {
        let has_released = !self.volatile.waiting_outputs.is_empty() && self.release_outputs();
        let Self { queues, volatile, .. } = self;
        if volatile.held.is_empty() {
            return has_released;
        }
        volatile.held.sort_unstable();
        volatile.held.dedup_by_key(|(id, size, _)| (*id, *size));
        let all = volatile.held.len();
        volatile.held.retain(|(id, size, _)| {
            queues.get(*id).is_some_and(|it| {
                (it.is_full(*size) || it.is_full_of_dead_letters) && it.makes_publisher_wait()
            })
        });
        has_released || volatile.held.len() < all
    }

    /// Lets the oldest messages of queues that hold too many leave, a step's worth at most. Returns
    /// true if there is more to do.
    pub fn drop_overflow(&mut self, now_ms: u64, effects: &mut Effects) -> bool {
        let mut left = STEP_MESSAGES_MAX;
        while left > 0 {
            let Some(id) = self.queues.lists.over.pop() else { return false };
            self.queues.edit(id, |queue| {
                queue.filed &= !(Need::Room as u8);
                queue.sweep((now_ms, &mut left), effects);
            });
        }
        !self.queues.lists.over.is_empty()
    }
}
