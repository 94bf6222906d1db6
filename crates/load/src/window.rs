//! Flow control between threads. Senders wait while too much data is in flight.
//!
//! No thread spins. A sender sleeps until a receiver frees capacity and wakes it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};

use crate::clock;

/// The run fails if nothing arrives for this long.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// The polling interval of a waiting sender.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The counts of sent and received messages.
#[derive(Debug, Default)]
pub(crate) struct Window {
    sent: AtomicU64,
    arrived: AtomicU64,
    is_waiting: AtomicBool,
    is_closed: AtomicBool,
    lock: Mutex<()>,
    room: Condvar,
}

impl Window {
    /// Records additional received messages.
    pub(crate) fn arrived_more(&self, more: u64) {
        self.arrived.fetch_add(more, Ordering::SeqCst);
        self.wake();
    }

    /// Signals that nothing more will arrive, so that waiters stop.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Waits until `more` messages can be sent with at most `on_way` in flight.
    ///
    /// # Errors
    /// Fails if delivery stalls, which means that a message was lost.
    pub(crate) fn send(&self, more: u64, on_way: u64) -> Result<()> {
        let sent = self.sent.fetch_add(more, Ordering::SeqCst) + more;
        self.wait(sent, on_way.max(more))
    }

    /// Waits until all sent messages have arrived, and returns their number.
    ///
    /// # Errors
    /// See [`Window::send`].
    pub(crate) fn drain(&self) -> Result<u64> {
        let sent = self.sent.load(Ordering::SeqCst);
        self.wait(sent, 0).map(|()| sent)
    }

    fn wake(&self) {
        if self.is_waiting.swap(false, Ordering::SeqCst) {
            // A waiter holds the lock between checking and sleeping.
            drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner));
            self.room.notify_all();
        }
    }

    fn wait(&self, sent: u64, on_way: u64) -> Result<()> {
        let mut seen = self.arrived.load(Ordering::SeqCst);
        if sent.saturating_sub(seen) <= on_way {
            return Ok(());
        }
        let mut moved = clock::now();
        let mut guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            self.is_waiting.store(true, Ordering::SeqCst);
            let now = self.arrived.load(Ordering::SeqCst);
            if sent.saturating_sub(now) <= on_way {
                return Ok(());
            }
            if self.is_closed.load(Ordering::SeqCst) {
                bail!("the connection closed early (messages received: {now} of {sent})");
            }
            if now != seen {
                (seen, moved) = (now, clock::now());
            } else if clock::since(moved) > STALLED_AFTER {
                bail!("delivery stalled (messages received: {now} of {sent})");
            }
            let waited = self.room.wait_timeout(guard, LOOK_EVERY);
            guard = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_wait_for_room() {
        let window = Window::default();
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    for _ in 0..1000 {
                        window.send(10, 20).unwrap();
                    }
                });
            }
            scope.spawn(|| {
                for _ in 0..20_000 {
                    window.arrived_more(1);
                }
            });
        });
        assert_eq!(window.drain().unwrap(), 20_000);
    }

    #[test]
    fn nobody_waits_for_what_will_not_come() {
        let window = Window::default();
        window.send(3, 3).unwrap();
        window.arrived_more(2);
        window.close();
        let error = window.drain().unwrap_err().to_string();
        assert_eq!(error, "the connection closed early (messages received: 2 of 3)");
    }
}
