//! Tells a publishing client when alarms block it, and when they have cleared.

use super::{Outbox, lock};
use crate::delivery::pending::Item;
use crate::stats::alarm::{Alarm, AlarmSet};
use std::sync::atomic::Ordering;

impl Outbox {
    /// Raises or clears the memory alarm for this client alone.
    pub(crate) fn set_waiting_for_memory(&self, is_waiting: bool) {
        self.is_waiting_for_memory.store(is_waiting, Ordering::SeqCst);
    }

    /// Enables alarm notifications for the client.
    pub(crate) fn begin_publishing(&self) {
        self.is_publisher.store(true, Ordering::SeqCst);
    }

    /// Returns true if the client was told of an alarm, and not yet of its end.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::SeqCst)
    }

    /// Tells the outlet that a publish waits, if the client was told of an alarm.
    pub(crate) fn tell_waiting(&self) {
        let inbox = &mut *lock(&self.inbox);
        let own = inbox.told.without(AlarmSet::default()).next();
        if let Some(alarm) = own.or_else(|| inbox.joint.as_ref()?.alarm)
            && !matches!(inbox.queue.items.back(), Some(Item::Waiting(_)))
        {
            inbox.queue.items.push_back(Item::Waiting(alarm));
            self.mark();
        }
    }

    /// Notifies a publishing client of new alarms, or that all have cleared. Returns true if it
    /// added a notification.
    pub(crate) fn tell_alarms(&self) -> bool {
        if !self.is_publisher.load(Ordering::SeqCst) {
            return false;
        }
        let mut guard = lock(&self.inbox);
        let inbox = &mut *guard;
        let mut on = self.alarms.on();
        if self.is_waiting_for_memory.load(Ordering::SeqCst) {
            on.set(Alarm::Memory, true);
        }
        let before = inbox.queue.items.len();
        if on.is_empty() {
            if !inbox.told.is_empty() {
                inbox.queue.items.push_back(Item::Unblocked);
            }
            inbox.told = on;
        } else {
            inbox.queue.items.extend(on.without(inbox.told).map(Item::Blocked));
            inbox.told = inbox.told.and(on);
        }
        self.is_blocked.store(!on.is_empty(), Ordering::SeqCst);
        let has_news = inbox.queue.items.len() > before;
        drop(guard);
        if has_news {
            self.mark();
        }
        has_news
    }
}
