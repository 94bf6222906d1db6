//! The state of a native connection after CONNECT, and the steps that both protocols share.
//!
//! Consecutive publishes of one read form a batch, and so do consecutive acks.

use crate::consumer::Consumer;
use crate::native::acks::AckBatch;
use crate::native::dialect::{Batches, Dialect, PublishBatch};
use crate::native::first_use::FirstUse;
use crate::net::log::End;
use crate::net::protocol::{Next, Protocol, Stop};
use crate::net::write_buffer;
use crate::publish::{Publisher, Reports};
use crate::subscriptions::Subscriptions;
use courant::{Closes, Confirms, Refusal, Refused, Session};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// One connection.
#[derive(Debug)]
pub(super) struct Handler<D: Dialect> {
    pub(super) dialect: D,
    pub(super) session: Session,
    pub(super) consumer: Consumer,
    pub(super) publisher: Publisher<D::Receipt>,
    /// The replies that are being written. It is empty between commands.
    pub(super) replies: Vec<u8>,
    /// The ack commands that wait in the input, with their results if only their replies wait.
    pub(super) postponed_acks: VecDeque<Option<Vec<Result<u32, Refusal>>>>,
    /// The number of publishes that wait in the input, by the queue of the job that they name.
    pub(super) postponed_outputs: BTreeMap<Box<[u8]>, usize>,
    /// Whether the client awaits the confirms of the batch that is being read.
    pub(super) confirms: Confirms,
    /// Whether a synced ack was written to a full disk, so that reading has to pause.
    pub(super) must_pause: bool,
    /// Whether a transaction may still wait for its sync.
    pub(super) is_committing: bool,
    pub(super) excused: super::transaction::Excused,
    pub(super) first_use: FirstUse,
    /// The shortest interval of pings, if the client has asked for a longer idle timeout.
    pub(super) ping_every_min: Duration,
}

impl<D: Dialect> Protocol for Handler<D> {
    const QUIT_WAITS_FOR_RELEASE: bool = true;

    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        let mut batches = Batches { publishes: <_>::default(), acks: AckBatch::default() };
        let mut at = 0;
        let stop = loop {
            match D::take_first(self, &input[at..], &mut batches) {
                Ok(bytes) => at += bytes,
                Err(stop) => break stop,
            }
            if self.must_pause {
                break Stop::Command(0);
            }
        };
        self.first_use.note_stop(if self.publisher.is_blocked() { Stop::Blocked } else { stop });
        let stop = self.finish(&mut batches).err().unwrap_or(stop);
        // A rejected publish has cached its destination too.
        self.publisher.evict_destinations(&mut self.session);
        self.session.outbox().flush_news();
        (at, stop)
    }

    async fn run(&mut self, input: &[u8]) -> Next {
        let mut next = Next::Go;
        if !input.is_empty() {
            self.consumer.forget_ended(&mut self.session);
            next = D::run(self, input).await;
        } else if !self.must_pause {
            self.first_use.create_missing(&mut self.session).await;
        }
        if std::mem::take(&mut self.must_pause) {
            self.session.pace_settles().await;
        }
        next
    }

    fn held_bytes(&self) -> usize {
        self.publisher.held_bytes()
    }
}

impl<D: Dialect> Handler<D> {
    pub(super) fn new(
        dialect: D,
        session: Session,
        subscriptions: Arc<Subscriptions>,
        first_use: FirstUse,
        ping_every_min: Duration,
    ) -> Self {
        Self {
            dialect,
            session,
            consumer: Consumer::new(subscriptions),
            publisher: Publisher::default(),
            replies: Vec::new(),
            postponed_acks: VecDeque::new(),
            postponed_outputs: BTreeMap::new(),
            confirms: Confirms::Awaited,
            must_pause: false,
            is_committing: false,
            excused: super::transaction::Excused::default(),
            first_use,
            ping_every_min,
        }
    }

    /// Runs the batched commands. Fails if a publish among them is blocked.
    pub(super) fn finish(&mut self, batches: &mut Batches<'_, D>) -> Result<(), Stop> {
        self.acknowledge(&mut batches.acks);
        if batches.publishes.is_empty() {
            return Ok(());
        }
        self.session.set_confirms(std::mem::replace(&mut self.confirms, Confirms::Awaited));
        self.publish(Some(&mut batches.publishes));
        if !self.publisher.is_blocked() {
            return Ok(());
        }
        // A job also waits for the messages that are ahead of its output.
        for name in self.postponed_outputs.keys() {
            self.session.add_job_queue(name);
        }
        Err(Stop::Blocked)
    }

    /// Offers the blocked messages again, and adds the replies.
    pub(super) fn resume_publishes(&mut self) -> Next {
        self.publish(None);
        self.session.outbox().flush_news();
        Next::Go
    }

    /// Publishes a batch, or else the blocked messages, and adds the replies.
    fn publish(&mut self, batch: Option<&mut PublishBatch<'_, D>>) {
        let reply = |session: &Session, reports: Reports<'_, D::Receipt>| {
            if !session.outbox().is_revoked() || session.outcomes().iter().all(Result::is_ok) {
                self.dialect.reply(&mut self.replies, session, reports);
            }
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self.publisher.submit(&mut self.session, batch, reply);
        if !self.publisher.is_blocked() {
            self.session.clear_job_queues();
        }
    }

    /// Adds the replies that have been written to the outbox.
    pub(super) fn send_replies(&mut self) {
        self.session.outbox().reply(&self.replies, None);
        write_buffer::clear(&mut self.replies);
    }

    /// Replaces the replies to a command with an error. Fails if that closes the connection.
    pub(super) fn reject(&mut self, refused: Refused, token: D::Token<'_>) -> Result<(), End> {
        let refused = self.session.reporter().report(refused);
        self.replies.clear();
        if !self.session.outbox().is_revoked() {
            D::write_error(&mut self.replies, &refused, token);
        }
        self.send_replies();
        match refused.refusal.closes() {
            Closes::Nothing => Ok(()),
            Closes::Session | Closes::Connection => Err(End::Refused(refused.refusal)),
        }
    }

    /// Sends the replies or the error of a command that has run by itself.
    pub(super) fn conclude(&mut self, done: Result<Next, Refused>, token: D::Token<'_>) -> Next {
        let next = done.or_else(|refused| self.reject(refused, token).map(|()| Next::Go));
        self.send_replies();
        self.session.outbox().flush();
        next.unwrap_or_else(Next::Close)
    }
}
