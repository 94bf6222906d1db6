//! Purges queues. A session starts a purge, and the shard's background thread runs it in small
//! steps.

use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::Refusal;
use courant_storage::{Purpose, Ticket, Urgency};
use serde::{Deserialize, Serialize};

impl Session {
    /// Purges the messages that are currently ready in a queue, and returns their number.
    ///
    /// This returns once the purge is committed. The purge itself may continue in the background,
    /// and it resumes after a crash. The queue delivers nothing until it ends. Unacked messages
    /// are not removed.
    pub async fn purge(&mut self, queue: &str) -> Result<u64, Refusal> {
        self.router.call(Purge { queue }).await?
    }
}

impl ShardSession {
    /// Atomically admits a purge and writes its record.
    fn begin_purge(&mut self, queue: &str) -> Result<(u64, Option<Ticket>), Refusal> {
        let mut state = self.shard.lock();
        let (ticket, (ready, has_to_wait)) =
            self.shard.append_admitted(Urgency::Now, Purpose::Upkeep, |open| {
                let (ready, record) = state.engine.admit_purge(self.id, queue)?;
                if let Some(record) = &record {
                    for it in [record].into_iter().chain(&self.record_of_number(ready)) {
                        self.shard.put(open, state.engine.number(), it);
                    }
                }
                Ok((ready, record.is_some()))
            })?;
        if has_to_wait {
            state.wait(ticket, &self.outbox);
            self.last_ticket = ticket;
        }
        Ok((ready, has_to_wait.then_some(ticket)))
    }
}

/// Purges a queue, and returns the number of its ready and delayed messages.
#[derive(Serialize, Deserialize)]
pub(crate) struct Purge<'a> {
    queue: &'a str,
}

impl Call for Purge<'_> {
    const NAME: &'static str = "purge_at";
    type Reply = Result<u64, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue } = self;
        // A second purge would also remove the messages that have arrived since the first.
        if let Some(ready) = session.stored_number() {
            return Ok(ready);
        }
        let (ready, ticket) = session.retry_append(|it| it.begin_purge(queue)).await?;
        let audit = session.reporter.audit("purge", format!("queue:{queue}"));
        audit.end(match ticket {
            Some(ticket) => session.outbox.committed(ticket).await,
            None => Ok(()),
        })?;
        // A short queue is empty when this returns.
        if session.shard.work_step() {
            session.shard.ticks.wake();
        }
        Ok(ready)
    }
}
