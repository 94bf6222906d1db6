//! Prefetch limits: how many messages and bytes may be unacked at a time.
//!
//! There are two levels. A subscription's deliveries also count toward its session, and a message
//! is delivered only if both have capacity. A message that exceeds the byte limit by itself is
//! delivered when nothing else is unacked, so it cannot get stuck. Auto-acknowledged deliveries are
//! not counted, and claims without a subscription do not count toward a session. A session starts
//! counting when it is first given a limit, and most never are.
//!
//! A subscription whose session has no capacity is *starved*. It waits in the session and gets
//! another turn when any delivery of the session ends. A subscription that is at its own limit gets
//! one when one of its own deliveries ends. Meanwhile, other consumers may take the message.

use crate::id::SubscriptionId;
use crate::state::session::{Drain, Session};
use crate::state::subscription::{Share, Subscription};

/// What is open, and what may be.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Credit {
    pub(crate) messages_max: u32,
    pub(crate) bytes_max: u64,
    pub(crate) messages: u32,
    pub(crate) bytes: u64,
}

impl Credit {
    /// So much may be open; `None` means no bound.
    pub(crate) fn new(messages_max: Option<u32>, bytes_max: Option<u64>) -> Self {
        let mut credit = Self { messages_max: 0, bytes_max: 0, messages: 0, bytes: 0 };
        credit.set(messages_max, bytes_max);
        credit
    }

    pub(crate) fn set(&mut self, messages_max: Option<u32>, bytes_max: Option<u64>) {
        self.messages_max = messages_max.unwrap_or(u32::MAX);
        self.bytes_max = bytes_max.unwrap_or(u64::MAX);
    }

    /// Returns true if there is room for some message.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.messages < self.messages_max && (self.bytes < self.bytes_max || self.messages == 0)
    }

    /// How many messages there is room for, if they have no bytes.
    #[inline]
    pub(crate) fn room(&self) -> u32 {
        if self.has_room() { self.messages_max - self.messages } else { 0 }
    }

    /// Returns true if a message fits behind others that are about to be opened.
    #[inline]
    pub(crate) fn fits(&self, (messages, bytes): (u32, u64), size: u32) -> bool {
        let before = self.bytes + bytes;
        self.bytes_max == u64::MAX
            || self.messages + messages == 0
            || before < self.bytes_max && before + u64::from(size) <= self.bytes_max
    }

    #[inline]
    pub(crate) fn open(&mut self, messages: u32, bytes: u64) {
        self.messages += messages;
        self.bytes += bytes;
    }

    #[inline]
    pub(crate) fn close(&mut self, messages: u32, bytes: u64) {
        self.messages = self.messages.saturating_sub(messages);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

impl Session {
    /// Returns false while the deliveries to one of its subscriptions are paused.
    #[inline]
    pub(crate) fn accepts(&self, subscription: &Subscription) -> bool {
        !self.is_stalled
            && (self.isolation.is_none() && self.drain == Drain::Off
                || subscription.ignores_drain
                || !subscription.runs_jobs && self.drain != Drain::Paused)
    }

    /// A subscription lost its turn because there is no room here.
    pub(crate) fn starve(&mut self, id: SubscriptionId, subscription: &mut Subscription) {
        if subscription.share != Share::Starved {
            subscription.share = Share::Starved;
            self.starved.push(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behind_the_last_byte_not_even_nothing_fits() {
        let mut credit = Credit::new(None, Some(278));
        assert!(credit.fits((0, 0), 300) && credit.fits((1, 141), 137));
        assert!(!credit.fits((1, 141), 138) && !credit.fits((2, 278), 0));
        credit.open(2, 278);
        assert!(!credit.has_room() && !credit.fits((0, 0), 0));
    }
}
