//! Moves individual messages to other queues.

use crate::jobs::forward::{Forwarding, Moved};
use crate::message::dead_letter::Letter;
use crate::message::destination::{Destination, Target, name_of};
use crate::message::envelope::Envelope;
use crate::platform::tasks;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Header, Leaving, MessageId, Properties, Publish, Refusal, SessionId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Moves messages out of a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct MoveMessages<'a> {
    pub(crate) queue: &'a str,
    pub(crate) messages: Vec<MessageId>,
    #[serde(borrow)]
    pub(crate) to: Option<Destination<'a>>,
}

impl Call for MoveMessages<'_> {
    const NAME: &'static str = "move_messages_at";
    type Reply = Result<Vec<Result<(), Refusal>>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, messages, to } = self;
        session.move_to_any_shard(queue, &messages, &Arc::new(to.map(Target::from))).await
    }

    /// Waits for the disk too, so that the other end has nothing left to wait for.
    async fn run_for_link(self, session: &mut ShardSession) -> Self::Reply {
        let results = self.run(session).await?;
        session.sync_settles().await.map(|()| results)
    }
}

impl Session {
    /// Moves messages that no consumer holds to `to`. Without a destination, it redrives dead
    /// letters to the queues that dead-lettered them.
    ///
    /// Requires the consume and publish permissions. Returns one result per message, in order. The
    /// moves are on disk when the next [`Session::sync_settles`] returns.
    pub async fn move_messages(
        &mut self,
        queue: &str,
        messages: &[MessageId],
        to: Option<Destination<'_>>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        self.router.call(MoveMessages { queue, messages: messages.to_vec(), to }).await?
    }
}

impl ShardSession {
    /// Moves messages one by one, on a broker without other shards.
    pub(super) async fn move_each(
        &mut self,
        queue: &str,
        messages: &[MessageId],
        to: &Arc<Option<Target>>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let mut results = Vec::with_capacity(messages.len());
        for id in messages {
            results.push(loop {
                let leaving = match self.take_to_move(queue, *id).await {
                    Ok(leaving) => leaving,
                    Err(error @ (Refusal::NoSuchMessage | Refusal::BodyUnreadable)) => {
                        break Err(error);
                    }
                    Err(refusal) => return Err(refusal),
                };
                let (shard, to, mover) = (Arc::clone(&self.shard), Arc::clone(to), self.id);
                let send = move || shard.send_on(mover, &leaving, to.as_ref().as_ref());
                match tasks::blocking(send).await {
                    Err(Refusal::TooManyInFlight) => self.log_room().await,
                    sent => break sent,
                }
            });
            results.last().map_or(Ok(()), |last| self.shard.check_read(last))?;
        }
        Ok(results)
    }
}

impl Shard {
    /// Forwards a manually moved message. If that fails, the message stays in its queue.
    fn send_on(
        &self,
        session: SessionId,
        leaving: &Leaving,
        to: Option<&Target>,
    ) -> Result<(), Refusal> {
        let sent = self.with_moved(leaving, to, |moved| {
            self.lock().engine.resolve_with(session, moved.to, Some(moved.properties.headers))?;
            self.forward(leaving, moved, Forwarding::default())
        });
        match sent {
            Ok(()) => Stats::add(&self.stats.moved, 1),
            Err(_) => self.lock().engine.keep(leaving),
        }
        sent
    }

    /// Fails if an I/O error stopped a move, so that later messages do not overtake that one.
    pub(super) fn check_read<T>(&self, moved: &Result<T, Refusal>) -> Result<(), Refusal> {
        match moved {
            Err(Refusal::BodyUnreadable) if self.progress_problem().is_some() => {
                Err(Refusal::BodyUnreadable)
            }
            _ => Ok(()),
        }
    }

    /// Returns a message that was to be moved to its queue.
    pub(super) fn keep(&self, leaving: &Leaving) {
        let _ = self.update(|state| state.engine.keep(leaving));
    }

    /// Reads a message, and passes its new form to `send`.
    pub(super) fn with_moved<T>(
        &self,
        leaving: &Leaving,
        to: Option<&Target>,
        send: impl FnOnce(&Moved<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let body = self.body_of(leaving.seq, leaving.queue.is_durable())?;
        let mut buffer = Vec::new();
        let letter = Letter::read(&body, &mut buffer).ok_or(Refusal::BodyUnreadable)?;
        let own: Vec<Header<'_>> = letter.own_headers().collect();
        let (to, name, headers) = if let Some(to) = to {
            let to = to.publish(letter.envelope.key);
            let source = self.lock().engine.queue_name(leaving.queue).map(|it| it.1.clone());
            let stays = source.is_some_and(|it| to == Publish::Queue(it.as_str()));
            let original = (letter.envelope.exchange, letter.envelope.key);
            (to, if stays { original } else { name_of(to) }, letter.properties.headers)
        } else {
            let (queue, exchange, key) = letter.past().ok_or(Refusal::NotDeadLetter)?;
            (Publish::Queue(queue), (exchange.as_bytes(), key.as_bytes()), &own[..])
        };
        let properties = Properties { headers, ..letter.properties };
        let Envelope { publisher, is_transient, payload, .. } = letter.envelope;
        let first = Some(letter.envelope.first_id(self.number, leaving.seq));
        let properties = &properties;
        send(&Moved { to, name, publisher, first, details: "", is_transient, properties, payload })
    }
}
