//! Makes large messages wait for memory before they are encoded for a client.
//!
//! A *gate* precedes each large message, and later deliveries wait behind it. Meanwhile, a durable
//! body stays on disk, and any other body is shared by all outboxes that wait for it.

use super::{Dropped, LiveWait, Outbox, lock};
use crate::delivery::body::LiveRun;
use crate::delivery::encoder::Pipe;
use crate::delivery::outlet::LiveFormat;
use crate::delivery::pending::Item;
use crate::limits::LAGGING_BYTES_MAX;
use crate::memory::pool::{Purpose, Reservation, SMALL_BYTES_MAX, UserMemory};
use crate::platform::tasks;
use courant_engine::Refusal;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Outbox {
    /// Returns the memory pools of the session's user.
    #[doc(hidden)]
    pub fn memory(&self) -> &UserMemory {
        &self.share.memory
    }

    /// Returns an empty reservation for data to the client.
    pub(crate) fn reservation(&self) -> Reservation {
        self.memory().reservation(self.linked.get().map_or(Purpose::Output, |_| Purpose::Link))
    }

    /// Waits for the memory to build a reply. Fails if the session ends first.
    #[doc(hidden)]
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation, Refusal> {
        tokio::select! {
            biased;
            reservation = self.reservation().grown(bytes) => Ok(reservation),
            () = self.closed() => Err(self.refusal().unwrap_or(Refusal::Closing)),
        }
    }

    /// Returns true if a delivery would have to wait for memory, or behind one that does.
    pub(crate) fn would_wait(&self, bytes: usize) -> bool {
        self.gated.load(Ordering::Relaxed) > 0
            || bytes > SMALL_BYTES_MAX && !self.reservation().try_grow(bytes)
    }

    /// Adds the gate for a large delivery. Returns false if the delivery has to wait.
    #[cold]
    pub(crate) fn add_gate(&self, bytes: usize) -> bool {
        let mut reservation = self.reservation();
        let is_open = reservation.try_grow(bytes);
        if !is_open {
            self.gated.fetch_add(bytes, Ordering::SeqCst);
        }
        let gate = Item::Gate(bytes, is_open.then(|| Box::new(reservation)));
        lock(&self.inbox).queue.items.push_back(gate);
        is_open
    }

    /// Returns true if the outbox is congested even without the deliveries that wait for memory.
    #[doc(hidden)]
    pub fn waits_for_client(&self) -> bool {
        self.share.is_above(self.buffered_bytes())
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.pressure().saturating_sub(self.gated.load(Ordering::SeqCst))
    }

    /// Returns true if live messages wait for memory, so that later ones have to wait too.
    pub(crate) fn has_gated_live(&self) -> bool {
        self.gated_runs.load(Ordering::Acquire) > 0
    }

    /// Like [`Self::live`], for frames that may have to wait. They are then encoded again from the
    /// run that `share` returns.
    #[cold]
    pub(crate) fn gated_live(
        &self,
        (frames, is_urgent): (&[u8], bool),
        wait: LiveWait<'_>,
        format: &Arc<dyn LiveFormat>,
        share: impl FnOnce() -> Option<Arc<LiveRun>>,
    ) -> Result<(), Dropped> {
        let (mut reservation, bytes) = (self.reservation(), frames.len());
        if !self.has_gated_live() && reservation.try_grow(bytes) {
            self.live((frames, is_urgent), wait)?;
            lock(&self.inbox).queue.items.push_back(Item::Reserved(Box::new(reservation)));
        } else {
            // A client that only waits for memory is not a slow subscriber.
            if self.waits_for_client() || self.pressure() > LAGGING_BYTES_MAX || self.is_closed() {
                self.accepts_live(wait)?;
            }
            let run = Box::new((Arc::clone(format), share().ok_or(Dropped::Crowded)?));
            let mut inbox = lock(&self.inbox);
            self.gated_runs.fetch_add(1, Ordering::SeqCst);
            self.queued.fetch_add(bytes, Ordering::SeqCst);
            inbox.queue.items.extend([Item::Gate(bytes, None), Item::Live(bytes, run)]);
        }
        self.mark();
        Ok(())
    }

    /// Starts to wait for the memory of the first gate.
    #[cold]
    pub(super) fn await_gate(self: &Arc<Self>, pipe: &mut Pipe, bytes: usize) {
        pipe.has_waiter = true;
        let this = Arc::clone(self);
        tasks::spawn_on(&self.runtime, async move {
            let reserved = this.reserve(bytes).await;
            let mut pipe = lock(&this.pipe);
            if let Ok(reservation) = reserved {
                pipe.open_gate(reservation);
            } else {
                // Later deliveries must join the waiting ones, or they would overtake them.
                this.drain(&mut pipe);
                pipe.abandon();
            }
            pipe.has_waiter = false;
            drop(pipe);
            this.flush();
        });
    }

    /// Adjusts the pipe's reservation to the bytes that its outlet holds.
    #[cold]
    pub(super) fn charge(&self, pipe: &mut Pipe, held: usize) {
        self.gated_runs.fetch_sub(std::mem::take(&mut pipe.sent_runs), Ordering::SeqCst);
        pipe.is_loading &= pipe.needs_reader();
        if pipe.is_loading {
            return;
        }
        if held <= SMALL_BYTES_MAX || pipe.is_gone {
            pipe.memory = None;
        } else {
            // A buffer is not freed before half of it has been written.
            let memory = pipe.memory.get_or_insert_with(|| self.reservation());
            memory.set(memory.bytes().clamp(held, held.saturating_mul(2)));
        }
    }
}
