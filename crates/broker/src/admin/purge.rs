//! Purges queues. A session starts a purge, and the shard's background thread runs it in small
//! steps.

use crate::delivery::link::calls;
use crate::session::Session;
use courant_engine::Refusal;
use courant_storage::{Purpose, Ticket, Urgency};
use std::sync::Arc;

impl Session {
    /// Purges the messages that are currently ready in a queue, and returns their number.
    ///
    /// This returns once the purge is committed. The purge itself may continue in the background,
    /// and it resumes after a crash. Unacked messages are not removed.
    pub async fn purge(&mut self, queue: &str) -> Result<u64, Refusal> {
        if let Some(shard) = self.other_shard(queue) {
            return self.purge_at(shard, queue).await?;
        }
        let (ready, ticket) = loop {
            match self.begin_purge(queue) {
                Err(Refusal::TooManyInFlight) => self.log_room().await,
                begun => break begun?,
            }
        };
        let audit = self.reporter.audit("purge", format!("queue:{queue}"));
        audit.end(match ticket {
            Some(ticket) => self.outbox.committed(ticket).await,
            None => Ok(()),
        })?;
        // A short queue is empty when this returns.
        if self.shard.work_step() {
            self.shard.ticks.wake();
        }
        Ok(ready)
    }

    /// Atomically admits a purge and writes its record.
    fn begin_purge(&mut self, queue: &str) -> Result<(u64, Option<Ticket>), Refusal> {
        let shard = Arc::clone(&self.shard);
        let mut guard = shard.lock();
        let state = &mut *guard;
        let mut begun = Ok((0, false));
        let ticket = shard.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            begun = state.engine.admit_purge(self.id, queue).map(|(ready, record)| {
                if let Some(record) = &record {
                    shard.put(open, state.engine.number(), record);
                }
                (ready, record.is_some())
            });
        })?;
        let (ready, has_to_wait) = begun?;
        if has_to_wait {
            state.wait(ticket, &self.outbox);
        }
        Ok((ready, has_to_wait.then_some(ticket)))
    }
}

calls! {
    async fn purge_at(session, queue: &str) -> Result<u64, Refusal> {
        session.purge(queue).await
    }
}
