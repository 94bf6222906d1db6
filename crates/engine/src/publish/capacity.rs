//! Whether queues have room for a message, and what happens where they have not.
//!
//! What counts for the limits of a queue is everything in it: ready, handed over, and on its way
//! (admitted and not applied or placed yet). What is settled counts no more, even before its
//! record is applied.
//!
//! - `reject`: the message is refused as a whole, wherever else it would go.
//! - `block`: its publisher is *held*: the shell asks again once [`Engine::has_new_room`] says so.
//! - `drop-oldest`: it is taken; when it arrives the oldest ready messages leave
//!   ([`Engine::drop_overflow`]). What is handed over stays, so a queue whose consumers hold all
//!   that it may have drops what comes.
//!
//! Queues without limits pay nothing: their routes say that there is nothing to look at.

use crate::effect::Effects;
use crate::engine::Engine;
use crate::limits::STEP_MESSAGES_MAX;
use crate::name::QueueId;
use crate::queue::{Need, Overflow};
use crate::refusal::Refusal;
use crate::state::route::Route;

/// Why a message is not admitted into its queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoRoom {
    /// It is refused.
    Refused(Refusal),
    /// Its publisher is to wait.
    Held,
}

impl Engine {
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

    fn find_limited_room(
        &mut self,
        route: &Route,
        (size, body): (u32, u32),
        may_hold: bool,
    ) -> Result<(), NoRoom> {
        let Self { queues, volatile, .. } = self;
        let mut verdict = Ok(());
        let first_held = volatile.held.len();
        for id in targets(&route.durable).chain(route.transient.iter().copied()) {
            let Some(queue) = queues.get(id).filter(|queue| queue.is_limited) else {
                continue;
            };
            let options = &queue.policies;
            if options.max_message_bytes.is_some_and(|max| body > max)
                || options.max_bytes.is_some_and(|max| u64::from(size) > max)
            {
                volatile.held.truncate(first_held);
                return Err(NoRoom::Refused(Refusal::MessageTooLargeForQueue));
            }
            if options.overflow == Overflow::DropOldest || !queue.is_full(size) {
                continue;
            }
            if options.overflow == Overflow::Block && may_hold {
                if verdict.is_ok() {
                    verdict = Err(NoRoom::Held);
                }
                volatile.held.push((id, size));
            } else {
                verdict = Err(NoRoom::Refused(Refusal::QueueFull));
            }
        }
        if verdict != Err(NoRoom::Held) {
            volatile.held.truncate(first_held);
        }
        verdict
    }

    /// Returns true if a queue for which a publisher was held has room again, or is gone. It is
    /// forgotten then: who still has no room is held again.
    pub fn has_new_room(&mut self) -> bool {
        let Self { queues, volatile, .. } = self;
        if volatile.held.is_empty() {
            return false;
        }
        volatile.held.sort_unstable();
        volatile.held.dedup();
        let all = volatile.held.len();
        volatile
            .held
            .retain(|(id, size)| queues.get(*id).is_some_and(|queue| queue.is_full(*size)));
        volatile.held.len() < all
    }

    /// Lets the oldest messages of queues that hold too many leave, a step's worth at most. Returns
    /// true if there is more to do.
    pub fn drop_overflow(&mut self, now_ms: u64, effects: &mut Effects) -> bool {
        let mut left = STEP_MESSAGES_MAX;
        while left > 0 {
            let Some(id) = self.queues.lists.over.pop() else { return false };
            self.queues.edit(id, |queue| {
                queue.filed &= !(Need::Room as u8);
                queue.drop_oldest((now_ms, &mut left), effects);
            });
        }
        !self.queues.lists.over.is_empty()
    }
}

/// Queue numbers as they stand in a record.
fn targets(bytes: &[u8]) -> impl Iterator<Item = QueueId> {
    let (whole, _) = bytes.as_chunks::<4>();
    whole.iter().map(|id| QueueId(u32::from_le_bytes(*id)))
}
