//! Moves data from the inbox through the pipe to the client, with the pipe's lock held.

use crate::delivery::client_info::Client;
use crate::delivery::encoder::Pipe;
use crate::delivery::outbox::{Outbox, lock};
use crate::delivery::outlet::Flush;
use crate::delivery::pending::{Item, Queue};
use crate::memory::pool::SMALL_BYTES_MAX;
use crate::platform::tasks;
use courant_engine::{Delivery, Refusal};
use courant_storage::Batch;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The time after which a client that neither reads nor acks is disconnected.
const WRITE_PATIENCE: Duration = Duration::from_secs(30);
/// How long a client whose access was revoked may take to read the error.
const REVOKED_PATIENCE: Duration = Duration::from_millis(750);
/// The most outboxes that one thread or task flushes after a commit.
const FLUSHES_MAX: usize = 16;

impl Outbox {
    /// Encodes the pending data and writes it to the client. This never blocks. If another thread
    /// is already flushing, that thread does the work.
    pub fn flush(self: &Arc<Self>) {
        loop {
            let Ok(mut pipe) = self.pipe.try_lock() else { return };
            self.drain(&mut pipe);
            drop(pipe);
            self.tell_waiters();
            if !self.wake_owner() && !self.is_dirty.load(Ordering::SeqCst) {
                return;
            }
        }
    }

    /// Flushes the outboxes that a commit or a chunk of events has touched. The caller writes to a
    /// few sockets itself, which saves a wakeup. It leaves many to the runtime, so that they can
    /// use all cores.
    pub(crate) fn flush_all(all: &[Arc<Self>]) {
        // The links of homes write to no socket, and each home should get one chunk.
        let is_link = |it: &Arc<Self>| it.linked.get().is_some_and(|it| it.is_resumable);
        if all.len() <= FLUSHES_MAX {
            all.iter().filter(|it| is_link(it)).for_each(Self::flush);
            return all.iter().filter(|it| !is_link(it)).for_each(Self::flush);
        }
        // Several runs of live messages list each subscriber several times.
        let mut seen = foldhash::HashSet::with_capacity_and_hasher(all.len(), <_>::default());
        let distinct = all.iter().filter(|it| seen.insert(Arc::as_ptr(it))).cloned();
        let (links, others): (Vec<_>, Vec<_>) = distinct.partition(is_link);
        links.iter().for_each(Self::flush);
        if others.len() <= FLUSHES_MAX {
            return others.iter().for_each(Self::flush);
        }
        for part in others.chunks(FLUSHES_MAX).map(<[_]>::to_vec) {
            let runtime = part[0].runtime.clone();
            tasks::spawn_on(&runtime, async move { part.iter().for_each(Self::flush) });
        }
    }

    /// Writes to a full socket without waiting for its readiness. Linux reports that only when a
    /// third of the buffer is free, so a client that reads steadily can seem to have stalled.
    pub(super) fn retry_write(self: &Arc<Self>) {
        if let Some(mut pipe) = self.pipe.try_lock().ok().filter(|it| it.has_writer && !it.is_gone)
        {
            // The writer task handles errors. It sees no readiness, so it has to see the progress.
            let before = pipe.outlet.held_bytes();
            if pipe.outlet.flush() == Flush::Done || pipe.outlet.held_bytes() < before {
                self.note_progress();
            }
        }
        self.flush();
    }

    /// Drops the outlet of a session that has ended, as soon as its last bytes are written.
    ///
    /// Publishers cache their subscribers, so an outbox can outlive its session for any length of
    /// time. Without this call, it would keep the client's socket open for as long.
    pub fn release(self: &Arc<Self>) {
        let mut pipe = lock(&self.pipe);
        self.drain(&mut pipe);
        pipe.is_ending = true;
        if pipe.is_gone || !pipe.has_writer {
            self.lose(&mut pipe);
        }
    }

    /// Passes frames straight to the outlet if nothing is ahead of them. Returns false, having done
    /// nothing, otherwise. The caller must flush afterward, for those who found the pipe locked.
    pub(super) fn send_borrowed(&self, frames: &[u8]) -> bool {
        let Ok(mut pipe) = self.pipe.try_lock() else { return false };
        let is_idle = !pipe.has_writer && !pipe.is_gone && lock(&self.inbox).queue.items.is_empty();
        let is_sent = is_idle && pipe.outlet.send_borrowed(frames);
        if is_sent {
            self.hold(&mut pipe);
        }
        is_sent
    }

    /// Returns true if everything so far has been passed to the outlet, and the client keeps up.
    pub(crate) fn has_sent_all(self: &Arc<Self>) -> bool {
        let mut pipe = lock(&self.pipe);
        self.drain(&mut pipe);
        let is_empty = pipe.waiting.items.is_empty();
        drop(pipe);
        // Another thread may have found the pipe locked and left the flush to this one.
        self.flush();
        is_empty && !self.is_behind()
    }

    fn tell_waiters(&self) {
        if self.has_waiters.swap(false, Ordering::SeqCst) {
            self.news.notify_waiters();
        }
    }

    /// Flushes the outbox if anything has been added since the last flush.
    #[inline]
    pub fn flush_news(self: &Arc<Self>) {
        if self.is_dirty.load(Ordering::SeqCst) {
            self.flush();
        }
    }

    pub(super) fn drain(self: &Arc<Self>, pipe: &mut Pipe) {
        while self.is_dirty.swap(false, Ordering::SeqCst) {
            let committed = {
                let mut inbox = lock(&self.inbox);
                std::mem::swap(&mut inbox.queue, &mut pipe.queue);
                self.queued.store(inbox.span_bytes.len(), Ordering::Relaxed);
                let earlier = if pipe.has_writer { inbox.unread_bytes } else { 0 };
                inbox.unread_bytes = earlier + pipe.queue.bytes.len();
                inbox.committed
            };
            pipe.outlet.committed(committed);
            pipe.encode();
            pipe.queue.shrink();
        }
        self.push_out(pipe);
        let is_unattended = !pipe.waiting.items.is_empty() && !pipe.has_reader && !pipe.has_waiter;
        if is_unattended && pipe.outlet.held_bytes() <= self.share.allowance() && !pipe.is_gone {
            if let Some(&Item::Gate(bytes, _)) = pipe.waiting.items.front() {
                self.await_gate(pipe, bytes);
            } else if self.owner().is_some_and(|owner| owner.read_bodies(self)) {
                pipe.has_reader = true;
            } else {
                pipe.abandon();
                self.push_out(pipe);
            }
        }
        self.hold(pipe);
    }

    /// Updates the number of bytes that the pipe holds.
    fn hold(&self, pipe: &mut Pipe) {
        let held = pipe.outlet.held_bytes();
        if held > SMALL_BYTES_MAX || pipe.memory.is_some() || pipe.sent_runs > 0 {
            self.charge(pipe, held);
        }
        self.gated.store(pipe.gated_bytes, Ordering::Release);
        self.held.store(held + pipe.waiting_bytes, Ordering::SeqCst);
        self.share.count(|| self.buffered_bytes());
    }

    /// Marks the client as disconnected.
    fn lose(&self, pipe: &mut Pipe) {
        pipe.is_gone = true;
        pipe.waiting = Queue::default();
        (pipe.waiting_bytes, pipe.gated_bytes, pipe.memory) = (0, 0, None);
        if pipe.is_ending {
            pipe.drop_outlet();
            self.hold(pipe);
        }
        self.is_gone.store(true, Ordering::SeqCst);
        if pipe.is_ending || !self.connection().stays_open.load(Ordering::SeqCst) {
            self.close_silently();
        }
    }

    /// Sets whether the sessions of this connection outlive a failed write, so that the commands
    /// that have arrived can still run. They get no more deliveries then.
    #[doc(hidden)]
    #[inline]
    pub fn set_stays_open(&self, stays_open: bool) {
        if self.stays_open.load(Ordering::Relaxed) != stays_open {
            self.stays_open.store(stays_open, Ordering::SeqCst);
            if !stays_open && self.is_gone.load(Ordering::SeqCst) {
                self.close_silently();
            }
        }
    }

    pub(super) fn close_silently(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.news.notify_waiters();
        self.ended.notify_waiters();
    }

    fn push_out(self: &Arc<Self>, pipe: &mut Pipe) {
        if pipe.has_writer || pipe.is_gone {
            return;
        }
        match pipe.outlet.flush() {
            Flush::Done => {}
            Flush::Gone => self.lose(pipe),
            Flush::Blocked => {
                pipe.has_writer = true;
                let writable = pipe.outlet.writable();
                let this = Arc::clone(self);
                // The writer exists only while the socket is full.
                tasks::spawn_on(&self.runtime, async move {
                    tokio::select! {
                        biased;
                        () = Arc::clone(&this).write_when_ready(writable) => {}
                        () = this.revocation_deadline() => this.lose(&mut lock(&this.pipe)),
                    }
                });
            }
        }
    }

    /// Completes shortly after the session's access has been revoked, and otherwise never. Whatever
    /// the client has not read by then must be discarded.
    #[doc(hidden)]
    pub async fn revocation_deadline(&self) {
        self.closed().await;
        if self.refusal() != Some(Refusal::AccessRevoked) {
            return std::future::pending().await;
        }
        tokio::time::sleep(REVOKED_PATIENCE).await;
    }

    async fn write_when_ready(
        self: Arc<Self>,
        mut writable: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>,
    ) {
        loop {
            let progress = self.progress().load(Ordering::Relaxed);
            if tokio::time::timeout(WRITE_PATIENCE, &mut writable).await.is_err() {
                if self.progress().load(Ordering::Relaxed) != progress {
                    continue;
                }
                if self.close(Refusal::SlowReader) {
                    self.tell_slow();
                }
                self.lose(&mut lock(&self.pipe));
                return;
            }
            {
                let mut pipe = lock(&self.pipe);
                match pipe.outlet.flush() {
                    Flush::Blocked => {
                        self.hold(&mut pipe);
                        if self.share.is_low(self.pressure()) {
                            self.tell_waiters();
                        }
                        writable = pipe.outlet.writable();
                        continue;
                    }
                    Flush::Gone => self.lose(&mut pipe),
                    Flush::Done if pipe.is_ending => self.lose(&mut pipe),
                    Flush::Done => {}
                }
                pipe.has_writer = false;
            }
            self.flush();
            return;
        }
    }

    /// Counts and logs a client that was disconnected because it stopped reading.
    fn tell_slow(&self) {
        let Some(session) = self.session() else { return };
        if let Some(owner) = self.owner() {
            owner.count_slow_client();
        }
        let Client { id, door, source, .. } = &self.client;
        let source = source.map(tracing::field::display);
        let session = format!("{}.{}", session.0.index, session.0.generation);
        tracing::warn!(
            session, client_id = %id, protocol = door, source, live_dropped = self.dropped(), door,
            "closed a connection that read nothing for {} seconds", WRITE_PATIENCE.as_secs()
        );
    }

    /// Resumes deliveries if the client has caught up, and returns true if there may be more to
    /// flush. Resuming can refill and flush this outbox. That nested flush sees `is_resuming` and
    /// leaves the rest to the outer loop, so a long backlog does not need a deep stack.
    fn wake_owner(&self) -> bool {
        if !self.share.is_low(self.pressure())
            || self.is_closed()
            || self.is_gone()
            || !self.is_stalled.load(Ordering::SeqCst)
        {
            return false;
        }
        if self.is_resuming.swap(true, Ordering::SeqCst) {
            return false;
        }
        self.is_stalled.store(false, Ordering::SeqCst);
        if let (Some(owner), Some(session)) = (self.owner(), self.session()) {
            owner.resume(session);
        }
        self.is_resuming.store(false, Ordering::SeqCst);
        true
    }

    /// Records that the engine has paused deliveries. Called with the shard's lock held.
    pub(crate) fn stall(&self) {
        self.is_stalled.store(true, Ordering::SeqCst);
    }

    /// The next deliveries whose bodies are to be read from disk.
    pub(crate) fn wanted(&self, max: usize, wanted: &mut Vec<Delivery>) {
        wanted.clear();
        let pipe = lock(&self.pipe);
        pipe.wanted((max, self.share.allowance()), wanted);
    }

    /// Sends the deliveries from [`Self::wanted`] with their bodies, skipping those that could not
    /// be read. Returns true if the reader should continue with this outbox.
    pub(crate) fn supply(self: &Arc<Self>, bodies: &Batch, count: usize) -> bool {
        let mut pipe = lock(&self.pipe);
        pipe.supply(bodies, count);
        let more = pipe.needs_reader();
        let again = more && pipe.outlet.held_bytes() <= self.share.allowance() && !pipe.is_gone;
        pipe.has_reader = again;
        self.push_out(&mut pipe);
        self.hold(&mut pipe);
        drop(pipe);
        self.flush();
        again
    }

    /// Passes the pending durable messages to `see`, because their bodies are still needed.
    pub(crate) fn needed(self: &Arc<Self>, see: &mut dyn FnMut(u64, u32)) {
        let pipe = lock(&self.pipe);
        let inbox = lock(&self.inbox);
        let waiting = pipe.waiting.deliveries.iter().chain(&inbox.queue.deliveries);
        for placed in waiting.filter(|placed| placed.delivery.durable) {
            see(placed.delivery.seq, placed.delivery.size);
        }
        drop((pipe, inbox));
        // Another thread may have found the pipe locked and left the flush to this one.
        self.flush();
    }

    /// Discards the deliveries that wait for the reader. Sends the rest, such as the final error.
    pub(crate) fn abandon(self: &Arc<Self>) {
        let mut pipe = lock(&self.pipe);
        // Later deliveries must join the waiting ones, or they would overtake them.
        self.drain(&mut pipe);
        pipe.has_reader = false;
        pipe.abandon();
        self.push_out(&mut pipe);
        self.hold(&mut pipe);
        drop(pipe);
        self.flush();
    }
}
