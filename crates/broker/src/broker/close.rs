//! Stops a broker, either gracefully or after a failure.

use super::Broker;
use crate::delivery::outbox::Outbox;
use crate::error::CloseError;
use crate::platform::tasks;
use crate::shard::phase::Phase;
use crate::shard::state::State;
use courant_engine::{Engine, Refusal};
use courant_storage::{Purpose, Urgency};
use std::pin::pin;
use std::sync::Arc;

impl Broker {
    /// Stops deliveries from queues and waits up to `patience` for consumers to ack, nack or reject
    /// their messages. Exclusive queues stop last, because a job may be waiting for a reply.
    ///
    /// Returns the number of messages that are still unacked. Deliveries do not resume, so close
    /// the broker afterward.
    pub async fn finish_deliveries(&self, patience: std::time::Duration) -> usize {
        let shard = &self.inner.shard;
        let open = || shard.lock().engine.open_deliveries();
        let pause = || tokio::time::sleep(std::time::Duration::from_millis(10));
        let settled = async {
            while self.drain_step(None) > 0 {
                pause().await;
            }
            shard.lock().engine.drain_exclusive();
            while open() > 0 {
                pause().await;
            }
        };
        let _ = tokio::time::timeout(patience, settled).await;
        open()
    }

    /// Pauses the consumers whose connections pass through a node, or all consumers. Returns the
    /// number of their unacked jobs.
    #[doc(hidden)]
    pub fn drain_step(&self, node: Option<u64>) -> u64 {
        self.inner.shard.lock().draining_nodes.extend(node);
        let is_drained = |_: &_, it: &Outbox| node.is_none_or(|node| it.carriers().contains(&node));
        self.drain_sessions(&is_drained, node.is_none(), true)
    }

    pub(super) fn drain_sessions(
        &self,
        is_drained: &dyn Fn(&Engine, &Outbox) -> bool,
        drains_claims: bool,
        pauses_all: bool,
    ) -> u64 {
        let stepped = self.inner.shard.update(|state| {
            let mut outboxes = state.outboxes();
            outboxes.retain(|it| is_drained(&state.engine, it));
            let sessions: Vec<_> = outboxes.iter().filter_map(|it| it.session()).collect();
            state.engine.drain_step(&sessions, drains_claims, pauses_all)
        });
        stepped.unwrap_or(0)
    }

    /// Rejects new messages and waits up to `patience` until those in flight are confirmed.
    pub async fn drain(&self, patience: std::time::Duration) {
        let shard = &self.inner.shard;
        shard.enter(Phase::Ended);
        shard.lock().is_closing = true;
        let pause = || tokio::time::sleep(std::time::Duration::from_millis(1));
        let drained = async {
            // If even an empty append does not fit, it will once pending data has been written.
            let ticket = loop {
                match shard.append(Urgency::Now, Purpose::Upkeep, &mut |_| {}) {
                    Ok(ticket) => break ticket,
                    Err(Refusal::TooManyInFlight | Refusal::DiskFull) => pause().await,
                    Err(_) => return,
                }
            };
            while shard.lock().applied < ticket {
                pause().await;
            }
        };
        let _ = tokio::time::timeout(patience, drained).await;
    }

    /// Closes all sessions and notifies their clients that the broker is shutting down.
    pub fn end_sessions(&self) {
        self.inner.shard.close_sessions(self.inner.shard.closing_error());
    }

    /// Waits until the broker has stopped by itself: its disk failed, its data directory was
    /// removed, it lost its database, or a thread panicked while changing its state. Then call
    /// [`Self::close`], which returns the reason.
    pub async fn failed(&self) {
        loop {
            let mut told = pin!(self.inner.shard.room.notified());
            // From here on, no notification is missed.
            told.as_mut().enable();
            if self.is_poisoned() {
                return;
            }
            told.await;
        }
    }

    /// Closes all sessions, then flushes and seals the WAL. Later publishes are rejected.
    ///
    /// # Errors
    /// Fails if the WAL cannot be sealed. Confirmed messages are safe even then.
    pub async fn close(&self) -> Result<(), CloseError> {
        let inner = Arc::clone(&self.inner);
        let close = move || {
            inner.shard.close_sessions(inner.shard.closing_error());
            if let Ok(mut state) = inner.shard.lock_intact() {
                if !inner.shard.is_replicated() {
                    let State { engine, effects, .. } = &mut *state;
                    engine.defer_claims(inner.shard.clock.now_ms(), effects);
                }
                inner.shard.flush_settles(&mut state);
            }
            inner.jobs.stop();
            inner.shard.store.close()
        };
        // The caller may be on another runtime, so `tasks::blocking` could wait forever.
        match tasks::start_blocking(&self.inner.runtime, close).await {
            Ok(closed) => Ok(closed?),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}
