//! Streams whose clients acknowledge by naming their last event when they reconnect.
//!
//! In a cluster, both the client's node and the queue's leader remember the order of the events.
//! The client can then reconnect to another node, or after a leader change.

use super::Session;
use super::call::{Call, Place, Repeat};
use super::local::ShardSession;
use crate::stats::sent::{Key, certain};
use courant_engine::{MessageId, Refusal};
use serde::{Deserialize, Serialize};

#[doc(hidden)]
impl Session {
    /// Notes the messages that a stream sends, from the index `from` on. `stream` is a random ID.
    pub fn note_events(&mut self, queue: &str, stream: u64, from: usize, sent: &[MessageId]) {
        let call = NoteEvents { queue, stream, from, sent: sent.to_vec() };
        self.router.notify_if_remote(&call);
        call.apply(self.local());
    }

    /// Returns the messages that a client must have received if `last` was its last event.
    pub async fn events_up_to(
        &mut self,
        queue: &str,
        last: MessageId,
    ) -> Result<Vec<MessageId>, Refusal> {
        let here = FindEvents { queue, last }.run(self.local_mut()).await;
        let there = match self.router.call(FindEvents { queue, last }).await {
            Err(Refusal::NotSupported) => None,
            there => there?,
        };
        Ok(certain(here.into_iter().chain(there)).into_iter().flatten().chain([last]).collect())
    }
}

fn key(session: &ShardSession, queue: &str) -> Key {
    (session.reporter.party.namespace.clone(), queue.to_owned())
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NoteEvents<'a> {
    queue: &'a str,
    stream: u64,
    from: usize,
    sent: Vec<MessageId>,
}

impl NoteEvents<'_> {
    fn apply(&self, session: &ShardSession) {
        let key = key(session, self.queue);
        session.shard.lock().sent_events.note(key, self.stream, self.from, &self.sent);
    }
}

impl Call for NoteEvents<'_> {
    const NAME: &'static str = "note_events_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) {
        self.apply(session);
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindEvents<'a> {
    queue: &'a str,
    last: MessageId,
}

impl Call for FindEvents<'_> {
    const NAME: &'static str = "find_events_at";
    type Reply = Option<Vec<MessageId>>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let key = key(session, self.queue);
        session.shard.lock().sent_events.before(&key, self.last)
    }
}
