//! The shard's lock, and what happens when a thread panics while it holds the lock.
//!
//! Such a panic may leave the state half changed, so the shard stops for good. It delivers nothing
//! more, stores nothing more and closes every session. The next start rebuilds the state from the
//! write-ahead log, which contains every confirmed message.

use super::phase::Phase;
use super::state::State;
use super::{Shard, Touched, flush};
use courant_engine::Refusal;
use derive_more::{Deref, DerefMut};
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};

/// The state of a shard, while its lock is held.
#[derive(Deref, DerefMut)]
pub(crate) struct Locked<'a> {
    #[deref(forward)]
    #[deref_mut(forward)]
    state: MutexGuard<'a, State>,
    /// Declared last, so that it is dropped after the lock has been released.
    _on_panic: StopOnPanic<'a>,
}

struct StopOnPanic<'a>(&'a Shard);

impl Drop for StopOnPanic<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.0.has_panicked() {
            self.0.stop_after_panic();
        }
    }
}

impl Shard {
    /// Takes the lock, even after a panic. Use it to read the state or to clean up. Anything that
    /// delivers, confirms or stores must use [`Self::update`] or [`Self::lock_intact`].
    #[inline]
    pub(crate) fn lock(&self) -> Locked<'_> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        Locked { state, _on_panic: StopOnPanic(self) }
    }

    /// Takes the lock, unless a panic has stopped the shard.
    #[inline]
    pub(crate) fn lock_intact(&self) -> Result<Locked<'_>, Refusal> {
        let locked = self.lock();
        if self.has_panicked() { Err(Refusal::LogPoisoned) } else { Ok(locked) }
    }

    /// Takes the lock, unless the shard accepts no more messages.
    #[inline]
    pub(crate) fn lock_for_publish(&self) -> Result<Locked<'_>, Refusal> {
        let locked = self.lock_intact()?;
        if locked.is_closing { Err(Refusal::Closing) } else { Ok(locked) }
    }

    /// Changes the state under the lock, dispatches the resulting deliveries, and flushes them to
    /// the clients after releasing the lock. Fails only if a panic has stopped the shard.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> Result<T, Refusal> {
        self.update_with(&mut Touched::new(), change)
    }

    /// Like [`Self::update`], with the caller's list of outboxes, to avoid an allocation.
    pub(crate) fn update_with<T>(
        &self,
        touched: &mut Touched,
        change: impl FnOnce(&mut State) -> T,
    ) -> Result<T, Refusal> {
        let result = {
            let mut state = self.lock_intact()?;
            let result = change(&mut state);
            self.dispatch(&mut state, touched);
            result
        };
        flush(touched);
        touched.clear();
        Ok(result)
    }

    /// Returns true if a thread has panicked while it held the lock.
    #[inline]
    pub(crate) fn has_panicked(&self) -> bool {
        self.state.is_poisoned()
    }

    /// Stops the shard, once. This does not call the engine, which might panic again.
    #[cold]
    fn stop_after_panic(&self) {
        if self.is_stopped.swap(true, Ordering::AcqRel) {
            return;
        }
        self.enter(Phase::Ended);
        self.is_poisoned.store(true, Ordering::Release);
        tracing::error!(
            "the broker is stopping after an internal error (a panic under the shard lock). No \
             confirmed messages were lost. Restart it, and report the panic message as a bug."
        );
        self.store.abandon();
        let outboxes = self.lock().outboxes();
        self.close_after_failure(&outboxes);
    }
}
