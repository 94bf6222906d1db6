//! Tells which acks of a connection depend on its waiting publishes.
//!
//! A publish can be the output of any delivery that was sent before it arrived. While publishes
//! wait, the connection therefore lists the deliveries that follow the last of them. Only the acks
//! of these *later* deliveries may overtake.

use super::{Outbox, lock};
use crate::delivery::body::Placed;
use courant_engine::bugs::Bug;
use courant_engine::{Handle, Lease};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The most later deliveries that are listed. The acks of any others wait.
const LATER_MAX: usize = 1 << 17;

/// The state that all sessions of a connection share.
#[derive(Default)]
pub(super) struct AckOrder {
    /// Whether deliveries are added to `later`. It changes under that lock.
    is_listing: AtomicBool,
    later: Mutex<BTreeSet<(u64, Lease)>>,
    has_waiting_ack: AtomicBool,
    has_lost_output: AtomicBool,
    ack_batches: AtomicU64,
}

impl Outbox {
    #[inline]
    fn ack_order(&self) -> &AckOrder {
        &self.connection().ack_order
    }

    /// Starts to list the later deliveries, because a publish waits.
    #[doc(hidden)]
    pub fn list_later_deliveries(&self) {
        let order = self.ack_order();
        let _later = lock(&order.later);
        order.is_listing.store(true, Ordering::Relaxed);
    }

    /// Ends that list, because another publish may have arrived.
    #[doc(hidden)]
    #[inline]
    pub fn forget_later_deliveries(&self) {
        let order = self.ack_order();
        if order.is_listing.load(Ordering::Relaxed) {
            let mut later = lock(&order.later);
            later.clear();
            order.is_listing.store(false, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(super) fn note_deliveries(&self, run: &[Placed]) {
        let order = self.ack_order();
        if order.is_listing.load(Ordering::Relaxed) {
            order.add(run);
        }
    }

    /// Returns true if a delivery was sent after all waiting publishes had arrived.
    #[doc(hidden)]
    pub fn is_later_delivery(&self, handle: Handle) -> bool {
        Bug::AckOvertakesOutput.is_on()
            || lock(&self.ack_order().later).contains(&(handle.seq, handle.lease))
    }

    /// Sets whether an ack waits for a publish, whose confirm the client has thus not awaited.
    #[doc(hidden)]
    #[inline]
    pub fn set_waiting_ack(&self, is_waiting: bool) {
        self.ack_order().has_waiting_ack.store(is_waiting, Ordering::Relaxed);
    }

    pub(crate) fn has_waiting_ack(&self) -> bool {
        self.ack_order().has_waiting_ack.load(Ordering::Relaxed)
    }

    /// Notes that the end of the session has dropped a publish, so that no further ack counts.
    pub(crate) fn lose_output(&self) {
        self.ack_order().has_lost_output.store(true, Ordering::Relaxed);
    }

    /// Counts a batch of acks, nacks or rejects. Returns false if it follows a dropped publish.
    #[inline]
    pub(crate) fn admit_acks(&self) -> bool {
        let order = self.ack_order();
        order.ack_batches.fetch_add(1, Ordering::Relaxed);
        !order.has_lost_output.load(Ordering::Relaxed)
    }

    /// Returns the number of such batches that the connection has sent to any shard.
    #[doc(hidden)]
    #[inline]
    pub fn ack_batches(&self) -> u64 {
        self.ack_order().ack_batches.load(Ordering::Relaxed)
    }
}

impl AckOrder {
    #[cold]
    fn add(&self, run: &[Placed]) {
        let mut later = lock(&self.later);
        if !self.is_listing.load(Ordering::Relaxed) {
            return;
        }
        for Placed { delivery, .. } in run.iter().filter(|it| it.delivery.lease != Lease::NONE) {
            if later.len() == LATER_MAX {
                // The oldest message has most likely been acked.
                later.pop_first();
            }
            later.insert((delivery.seq, delivery.lease));
        }
    }
}
