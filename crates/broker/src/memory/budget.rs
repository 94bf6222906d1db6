//! The memory budget that all outboxes of a broker share.
//!
//! Each outbox may hold [`OUTBOX_BYTES_MAX`] while the total is within the budget, and can always
//! hold [`OUTBOX_BYTES_MIN`]. Clients that stop reading therefore cannot starve the others.
//!
//! Invariant: `held` is the sum of what all shares have counted. An outbox below its minimum is not
//! counted, so a client that keeps up never touches the shared counter.

use crate::limits::{OUTBOX_BYTES_MAX, OUTBOX_BYTES_MIN};
use crate::memory::account::Account;
use crate::memory::pool::UserMemory;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory limit and current usage of all outboxes.
#[derive(Debug)]
pub(crate) struct Budget {
    held: AtomicUsize,
    bytes_max: usize,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { held: AtomicUsize::new(0), bytes_max })
    }

    /// Bytes held by outboxes above their minimum.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::SeqCst)
    }
}

/// One outbox's share.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    /// The namespace's account.
    account: Arc<Account>,
    counted: AtomicUsize,
    pub(crate) memory: UserMemory,
}

impl Share {
    pub(crate) fn new(budget: &Arc<Budget>, account: Arc<Account>, memory: UserMemory) -> Self {
        Self { budget: Arc::clone(budget), account, counted: AtomicUsize::new(0), memory }
    }

    /// Returns an empty share for another outbox of the same namespace.
    pub(crate) fn sibling(&self) -> Self {
        Self::new(&self.budget, Arc::clone(&self.account), self.memory.clone())
    }

    /// Returns the bytes that all outboxes hold together.
    pub(crate) fn held_by_all(&self) -> usize {
        self.budget.held()
    }

    /// Returns the current limit of this outbox.
    pub(crate) fn allowance(&self) -> usize {
        if self.is_crowded() { OUTBOX_BYTES_MIN } else { OUTBOX_BYTES_MAX }
    }

    /// Returns true if all outboxes together hold more than they may.
    pub(crate) fn is_crowded(&self) -> bool {
        self.budget.held() > self.budget.bytes_max
    }

    /// Returns true if `pressure` exceeds the current limit of this outbox.
    pub(crate) fn is_above(&self, pressure: usize) -> bool {
        pressure > OUTBOX_BYTES_MIN && pressure > self.allowance()
    }

    /// Returns true if a full outbox has drained enough to be filled again.
    pub(crate) fn is_low(&self, pressure: usize) -> bool {
        pressure <= OUTBOX_BYTES_MIN / 2
            || pressure <= OUTBOX_BYTES_MAX / 2
                && self.budget.held() <= self.budget.bytes_max / 4 * 3
    }

    /// Updates the counted size of the outbox. The size is read again after each update, so
    /// concurrent calls end with the latest value.
    pub(crate) fn count(&self, pressure: impl Fn() -> usize) {
        loop {
            let now = Some(pressure()).filter(|bytes| *bytes > OUTBOX_BYTES_MIN).unwrap_or(0);
            if self.counted.load(Ordering::SeqCst) == now {
                return;
            }
            let before = self.counted.swap(now, Ordering::SeqCst);
            if now > before {
                self.budget.held.fetch_add(now - before, Ordering::SeqCst);
                self.account.add(now - before);
            } else {
                self.budget.held.fetch_sub(before - now, Ordering::SeqCst);
                self.account.remove(before - now);
            }
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.count(|| 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_follows_the_shares() {
        let budget = Budget::new(2 * OUTBOX_BYTES_MAX);
        let account = Arc::new(Account::default());
        let shares =
            [(); 3].map(|()| Share::new(&budget, Arc::clone(&account), UserMemory::default()));
        for share in &shares {
            share.count(|| OUTBOX_BYTES_MIN);
            assert_eq!((budget.held(), share.allowance()), (0, OUTBOX_BYTES_MAX));
        }
        for share in &shares {
            assert_eq!(share.allowance(), OUTBOX_BYTES_MAX);
            share.count(|| OUTBOX_BYTES_MAX);
        }
        assert_eq!(shares[0].allowance(), OUTBOX_BYTES_MIN);
        assert!(shares[0].is_low(OUTBOX_BYTES_MIN / 2) && !shares[0].is_low(OUTBOX_BYTES_MIN));
        let [first, second, third] = shares;
        drop((second, third));
        assert!(!first.is_low(OUTBOX_BYTES_MAX / 2 + 1));
        assert_eq!(budget.held(), OUTBOX_BYTES_MAX, "shares that are gone are counted");
        assert!(first.is_low(OUTBOX_BYTES_MAX / 2));
        assert_eq!(account.held(), OUTBOX_BYTES_MAX);
        drop(first);
        assert_eq!((account.held(), budget.held()), (0, 0));
    }
}
