//! The buffer between callers and the connection task. Callers encode their messages and acks under
//! one lock, and the task takes them all at once.
//!
//! The task is woken when new data becomes available, not for every message.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use courant_wire::binary::{OpenFrame, Verdict, request};
use courant_wire::{BATCH_MAX, Handle};
use tokio::sync::Notify;

use crate::client::Ended;
use crate::connection::batch::{Batch, PublishMode, Recipient, wire_bytes};
use crate::destination::Destination;
use crate::limits::{FRAME_BYTES_MAX, SETTLES_BYTES_MAX};
use crate::new_message::NewMessage;

/// Data waiting to be sent. The publish windows limit the number of messages.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    /// Wakes the connection task.
    news: Notify,
    /// Wakes callers that are waiting for space for their acks.
    room: Notify,
}

#[derive(Debug, Default)]
struct State {
    batches: VecDeque<Batch>,
    /// At least one batch is urgent or a job's output, and is sent during a resource alarm.
    has_urgent: bool,
    settles: Settles,
    /// The task has already been notified.
    is_told: bool,
    is_ended: bool,
}

/// The SETTLE frames for one connection.
#[derive(Debug, Default)]
struct Settles {
    epoch: u64,
    bytes: Vec<u8>,
    open: Option<Open>,
}

/// The last SETTLE frame, which can still take more handles.
#[derive(Clone, Copy, Debug)]
struct Open {
    settling: Settling,
    frame: OpenFrame,
    count: usize,
}

/// The action to apply to deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settling {
    pub(crate) verdict: Verdict,
    /// Also apply it to all earlier deliveries of the subscription.
    pub(crate) is_upto: bool,
}

impl Settles {
    fn add(&mut self, settling: Settling, handle: Handle) {
        let open = self.open.filter(|open| open.settling == settling && open.count < BATCH_MAX);
        let mut open = open.unwrap_or_else(|| {
            self.end();
            let Settling { verdict, is_upto } = settling;
            let frame = request::begin_settle(&mut self.bytes, 0, verdict, false, is_upto);
            Open { settling, frame, count: 0 }
        });
        request::handle(&mut self.bytes, handle);
        open.count += 1;
        self.open = Some(open);
    }

    fn end(&mut self) {
        if let Some(open) = self.open.take() {
            open.frame.end(&mut self.bytes);
        }
    }
}

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Releases the lock and wakes the task, unless it has already been notified.
    #[inline]
    fn tell(&self, mut state: MutexGuard<'_, State>) {
        let is_told = std::mem::replace(&mut state.is_told, true);
        drop(state);
        if !is_told {
            self.news.notify_one();
        }
    }

    /// Locks the state, or fails if the outbox has ended.
    #[inline]
    fn lock_open(&self) -> Result<MutexGuard<'_, State>, Ended> {
        let state = self.lock();
        if state.is_ended { Err(Ended) } else { Ok(state) }
    }

    /// Queues a message. Consecutive messages with the same destination and mode share a batch.
    #[inline]
    pub(crate) fn publish(
        &self,
        to: &Destination,
        mode: PublishMode,
        message: &NewMessage,
        recipient: Recipient<'_>,
    ) -> Result<(), Ended> {
        if wire_bytes(message) > FRAME_BYTES_MAX {
            // A large message gets its own batch. Copy it before taking the lock.
            let batch = Batch::of(to, mode, message, recipient);
            let mut state = self.lock_open()?;
            state.has_urgent |= mode.is_urgent || message.job_queue.is_some();
            state.batches.push_back(batch);
            self.tell(state);
            return Ok(());
        }
        let mut state = self.lock_open()?;
        state.has_urgent |= mode.is_urgent || message.job_queue.is_some();
        match state.batches.back_mut() {
            Some(last) if last.takes(to, mode, message, &recipient) => {
                last.push(message, recipient);
            }
            _ => state.batches.push_back(Batch::of(to, mode, message, recipient)),
        }
        self.tell(state);
        Ok(())
    }

    /// Appends the queued batches to `unsent`. With `is_for_urgent`, it does so only if one of them
    /// is urgent, so that the others can keep growing into fewer, larger batches.
    pub(crate) fn take_batches(&self, unsent: &mut VecDeque<Batch>, is_for_urgent: bool) {
        let mut state = self.lock();
        if std::mem::take(&mut state.has_urgent) || !is_for_urgent {
            unsent.append(&mut state.batches);
        }
    }

    pub(crate) fn has_batches(&self) -> bool {
        !self.lock().batches.is_empty()
    }

    /// Queues a verdict for deliveries from connection `epoch`. Waits if the buffer is full.
    pub(crate) async fn settle(
        &self,
        settling: Settling,
        epoch: u64,
        handles: impl Iterator<Item = Handle> + Clone,
    ) -> Result<(), Ended> {
        while !self.try_settle(settling, epoch, handles.clone())? {
            let mut room = std::pin::pin!(self.room.notified());
            room.as_mut().enable();
            if self.try_settle(settling, epoch, handles.clone())? {
                break;
            }
            room.await;
        }
        Ok(())
    }

    /// Queues a verdict without waiting. Returns false if the buffer is full.
    #[inline]
    pub(crate) fn try_settle(
        &self,
        settling: Settling,
        epoch: u64,
        handles: impl Iterator<Item = Handle>,
    ) -> Result<bool, Ended> {
        let mut state = self.lock_open()?;
        if state.settles.epoch != epoch {
            // Discard the acks for another connection, whose messages will be redelivered.
            state.settles = Settles { epoch, ..Settles::default() };
        }
        if state.settles.bytes.len() > SETTLES_BYTES_MAX {
            return Ok(false);
        }
        for handle in handles {
            state.settles.add(settling, handle);
        }
        self.tell(state);
        Ok(true)
    }

    /// Queues a verdict for one delivery in a frame of its own, which `begin` starts. The prefetch
    /// limit of the delivery's subscription limits the number of these frames.
    pub(crate) fn settle_alone(
        &self,
        epoch: u64,
        handle: Handle,
        begin: impl FnOnce(&mut Vec<u8>) -> OpenFrame,
    ) {
        let mut state = self.lock();
        if state.is_ended || epoch < state.settles.epoch {
            return;
        }
        if state.settles.epoch != epoch {
            state.settles = Settles { epoch, ..Settles::default() };
        }
        state.settles.end();
        let out = &mut state.settles.bytes;
        let frame = begin(out);
        request::handle(out, handle);
        frame.end(out);
        self.tell(state);
    }

    /// Appends the SETTLE frames for connection `epoch` to `out`.
    pub(crate) fn take_settles(&self, epoch: u64, out: &mut Vec<u8>) {
        let mut state = self.lock();
        state.is_told = false;
        let settles = &mut state.settles;
        if settles.bytes.is_empty() {
            return;
        }
        settles.end();
        if settles.epoch == epoch {
            out.extend_from_slice(&settles.bytes);
        }
        let was_full = settles.bytes.len() > SETTLES_BYTES_MAX;
        settles.bytes.clear();
        drop(state);
        if was_full {
            self.room.notify_waiters();
        }
    }

    /// Waits for data that was added after the last call to [`Outbox::take_settles`].
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    /// Stops accepting messages and acks.
    pub(crate) fn end(&self) {
        self.lock().is_ended = true;
        self.room.notify_waiters();
    }

    /// Stops accepting messages and acks, and fails the queued messages.
    pub(crate) fn give_up(&self) {
        self.end();
        let batches = std::mem::take(&mut self.lock().batches);
        drop(batches);
    }
}
