//! Message expiry. A message that is not held leaves its queue at its deadline, whatever its
//! position.
//!
//! A step scans the first chunk whose [timer](super::timers) is due. It removes the expired
//! messages with [`Cause::Expired`], and schedules the chunk for its next deadline.
//!
//! An unacked message does not expire. If it is requeued after its deadline, its chunk is due in
//! the next round. Dispatch also checks deadlines, so an expired message is not delivered even if
//! the steps fall behind.

use super::chunk::states::StateSet;
use super::chunks::{Entry, Place, Position, split};
use super::delays::SCANS_PER_MESSAGE;
use super::{DeadLetters, Need, Queue};
use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;

/// How long an expired message may stay behind live ones in a queue that
/// [expires messages at its head](Queue::expires_at_head).
const BEHIND_HEAD_MS: u64 = 60_000;

impl Queue {
    /// Returns true if an expired message stays until it is the next one, as in `RabbitMQ`. Only
    /// counts and limits show this, because a queue that sets `dead_letter` expires them on time.
    pub(crate) fn expires_at_head(&self) -> bool {
        self.policies.follows_rabbitmq()
            && self.fair.is_none()
            && !matches!(self.policies.dead_letters(), DeadLetters::To(_))
    }

    /// Removes the expired messages that have become the next ones.
    #[inline]
    pub(crate) fn expire_head(&mut self, now_ms: u64, effects: &mut Effects) {
        if !self.deadlines.is_unused() && self.policies.follows_rabbitmq() && self.fair.is_none() {
            self.next(now_ms, effects);
        }
    }

    /// Schedules the expiry of a message that is new or has come back.
    pub(crate) fn note_deadline(&mut self, position: Position, at_ms: u64) {
        if at_ms != NEVER
            && self.expires_on_time
            && self.deadlines.advance(&mut self.stored.chunks, split(position).0, at_ms)
        {
            self.needs(Need::Timer);
        }
    }

    /// Does a part of the work whose time has come.
    pub(crate) fn expire(&mut self, (now_ms, left): (u64, &mut usize), effects: &mut Effects) {
        *left -= 1;
        self.needs(Need::Timer);
        self.end_delays(now_ms, left, effects);
        self.forget((now_ms, left), effects);
        self.end_limits(now_ms);
        self.unpark_dead_letters(now_ms, effects);
        if self.deadlines.first_ms() > now_ms || *left == 0 {
            return;
        }
        let has_live_head = self.expires_at_head() && self.next(now_ms, effects).is_some();
        let grace_ms = if has_live_head { BEHIND_HEAD_MS } else { 0 };
        let due =
            self.deadlines.due(&mut self.stored.chunks, (now_ms, grace_ms), &mut effects.wanted);
        let Some((place, round_ms)) = due else { return };
        let (mut expired, mut next_ms) = place.expired(round_ms, grace_ms);
        expired.retain(|entry| !self.arrivals.contains_key(&entry.seq));
        *left = left.saturating_sub(place.chunk.columns().rows.len() / SCANS_PER_MESSAGE);
        if expired.len() > *left {
            // The rest follows in the next step, before any later chunk.
            expired.truncate(*left);
            next_ms = place.chunk.expiry.at_ms;
        }
        self.deadlines.set(place, next_ms);
        *left -= expired.len();
        for entry in expired {
            self.take_out(entry, Cause::Expired, effects);
        }
    }
}

impl Place {
    /// Returns the resident messages that have to be removed, and the time of the next scan.
    fn expired(&self, now_ms: u64, grace_ms: u64) -> (Vec<Entry>, u64) {
        let (chunk, columns) = (&self.chunk, self.chunk.columns());
        let scan_ms = |at_ms: u64| if at_ms > now_ms { at_ms } else { at_ms + grace_ms };
        let mut next_ms = if chunk.is_cold() { scan_ms(chunk.expiry.missing_ms) } else { NEVER };
        let mut expired = Vec::new();
        chunk.each_resident(&StateSet::FREE, |index, row| {
            match scan_ms(columns.conditions(row).deadline_ms) {
                at_ms if at_ms > now_ms => next_ms = next_ms.min(at_ms),
                _ => expired.push(self.entry(index, columns.rows[row])),
            }
        });
        (expired, next_ms)
    }
}
