//! Decodes incoming commands. Consecutive PUBs of one read form a batch, and so do consecutive
//! acknowledgments.

use crate::native::text::command::SettleBatch;
use crate::native::text::handler::Handler;
use crate::native::text::publish::PublishBatch;
use crate::native::text::refusal;
use crate::native::text::remote_acks::settle_of;
use crate::native::text::transaction::Transaction;
use crate::native::untaken::Untaken;
use crate::net::door::Door;
use crate::net::log::End;
use crate::net::protocol::{Ahead, Backpressured, Keepalive, Next, Protocol, Stop, Turn, Wait};
use crate::refusal::Refused;
use courant::{Outbox, Refusal, Session};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Verb, decode, reply};
use std::time::Duration;

/// The commands that have been taken and not run yet. At most one of the two is not empty.
#[derive(Debug, Default)]
struct Batches<'a> {
    publishes: PublishBatch<'a>,
    settles: SettleBatch<'a>,
}

impl Protocol for Handler {
    const QUIT_WAITS_FOR_SHARDS: bool = true;

    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        let (mut batches, mut at) = (Batches::default(), 0);
        let stop = loop {
            match self.take_first(&input[at..], &mut batches) {
                Ok(bytes) => at += bytes,
                Err(stop) => break stop,
            }
            if self.consumer.must_pause {
                break Stop::Command(0);
            }
        };
        self.first_use.note_stop(if self.publisher.is_blocked() { Stop::Blocked } else { stop });
        let stop = self.finish(&mut batches).err().unwrap_or(stop);
        self.session.outbox().flush_news();
        (at, stop)
    }

    async fn run(&mut self, input: &[u8]) -> Next {
        if input.is_empty() {
            if !self.consumer.pause(&self.session).await {
                self.first_use.create_missing(&mut self.session).await;
            }
            return Next::Go;
        }
        let Decoded::Command { command, .. } = decode(input, &Limits::DEFAULT) else {
            return Next::Close(End::Disconnected);
        };
        if settle_of(&command).is_some() {
            Box::pin(self.run_settles(input)).await;
            return Next::Go;
        }
        let ordinal = self.ordinals.assign();
        self.run_one(&command, ordinal).await
    }

    fn held_bytes(&self) -> usize {
        self.publisher.held_bytes()
    }
}

impl Backpressured for Handler {
    fn blocked(&self) -> Option<(&Session, Wait)> {
        self.publisher.is_blocked().then_some((&self.session, Wait::Room))
    }

    async fn resume(&mut self) -> Next {
        self.publish_blocked();
        Next::Go
    }

    fn classify(&self, input: &[u8]) -> Turn {
        let (command, bytes) = match decode(input, &Limits::DEFAULT) {
            Decoded::Command { command, consumed } => (command, consumed),
            Decoded::Blank { consumed } => return Turn::Now(consumed),
            Decoded::Incomplete { .. } | Decoded::Refused { .. } => return Turn::Stop,
        };
        // A reply would overtake the confirms.
        let is_silent_ack = settle_of(&command).is_some_and(|settle| {
            !self.is_verbose && command.req().is_none() && !settle.options.confirm_synced()
        });
        match command {
            Command::Publish(_) => Turn::InOrder(bytes),
            Command::Ping { .. } | Command::Pong => Turn::Now(bytes),
            _ if is_silent_ack => Turn::Now(bytes),
            _ => Turn::Stop,
        }
    }

    fn note_postponed(&mut self, _: &[u8]) {
        self.ordinals.postpone();
    }
}

impl Keepalive for Handler {
    fn pong_ahead(outbox: &Outbox, input: &[u8]) -> Ahead {
        match decode(input, &Limits::DEFAULT) {
            Decoded::Command { command: command @ Command::Ping { .. }, consumed } => {
                pong(outbox, command.req());
                Ahead::Ping(consumed)
            }
            Decoded::Blank { consumed } => Ahead::Blank(consumed),
            Decoded::Incomplete { .. } => Ahead::Incomplete,
            _ => Ahead::Other,
        }
    }

    fn note_pongs(&mut self, count: u64) {
        self.ordinals.skip(count);
    }

    fn ping(&self, outbox: &Outbox) {
        let mut ping = Vec::new();
        reply::ping(&mut ping);
        outbox.notice(&ping);
    }

    fn ping_every(&self, door: &Door) -> Duration {
        door.ping_every.max(self.ping_every_min)
    }

    fn refuse(&mut self, refusal: Refusal) {
        self.send_refusal(&Refused::about(refusal, ""), None, None);
    }
}

impl Handler {
    /// Runs the first command of the input, or adds it to a batch. Returns its size.
    #[inline]
    fn take_first<'a>(
        &mut self,
        input: &'a [u8],
        batches: &mut Batches<'a>,
    ) -> Result<usize, Stop> {
        let (command, bytes) = match decode(input, &Limits::DEFAULT) {
            Decoded::Command { command, consumed } => (command, consumed),
            Decoded::Blank { consumed } => return Ok(consumed),
            Decoded::Incomplete { wanted } => return Err(Stop::Incomplete(wanted)),
            Decoded::Refused { error, consumed, verb, req } => {
                self.finish(batches)?;
                let (refused, ordinal) = (Refused::from(&error), self.ordinals.assign());
                return self.reject(&refused, req, Verb::parse(verb).zip(Some(ordinal)), consumed);
            }
        };
        if self.transaction.is_some() && Transaction::takes(&command) {
            self.keep(&command, &input[..bytes]);
            return Ok(bytes);
        }
        match self.take_command(&command, batches) {
            Ok(()) => Ok(bytes),
            Err(Untaken::Stop(stop)) => Err(stop),
            Err(Untaken::MayWait) => Err(Stop::Command(self.remote_ack_bytes(input).max(bytes))),
            Err(Untaken::Invalid(refused)) => {
                // Earlier commands get their replies first.
                self.finish(batches)?;
                let ordinal = match command {
                    _ if self.publisher.is_blocked() => return Err(Stop::Blocked),
                    Command::Publish(_) => self.ordinals.assign_to_publish(),
                    _ => self.ordinals.assign(),
                };
                self.reject(&refused, command.req(), Some((command.verb(), ordinal)), Some(bytes))
            }
        }
    }

    #[inline]
    fn take_command<'a>(
        &mut self,
        command: &Command<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<(), Untaken> {
        if let Command::Publish(publish) = command {
            self.settle(&mut batches.settles, false);
            return self.add(publish, &mut batches.publishes);
        }
        self.publish(&mut batches.publishes)?;
        if let Some(settle) = settle_of(command) {
            // The results of another shard could wait behind a blocked publish.
            if self.is_elsewhere(settle) && !self.publisher.is_blocked() {
                return Err(Untaken::MayWait);
            }
            self.add_settle(command.verb(), settle, self.ordinals.peek(), &mut batches.settles)?;
            if settle.options.confirm_synced() {
                self.settle(&mut batches.settles, true);
            }
        } else {
            self.settle(&mut batches.settles, false);
            match command {
                Command::Ping { .. } => pong(self.session.outbox(), command.req()),
                Command::Pong => {}
                _ => return Err(Untaken::MayWait),
            }
        }
        self.ordinals.skip(1);
        Ok(())
    }

    /// Runs the batched commands. Fails if a publish among them is blocked.
    fn finish(&mut self, batches: &mut Batches<'_>) -> Result<(), Stop> {
        self.settle(&mut batches.settles, false);
        self.publish(&mut batches.publishes)
    }

    /// Replies to an invalid command. Returns its size, unless that is unknown or the error closes
    /// the connection.
    fn reject(
        &mut self,
        refused: &Refused,
        req: Option<&[u8]>,
        command: Option<(Verb, u64)>,
        bytes: Option<usize>,
    ) -> Result<usize, Stop> {
        self.send_refusal(refused, req, command.filter(|_| !self.is_verbose));
        bytes.filter(|_| !refused.closes).ok_or(Stop::Close(End::Refused(refused.refusal)))
    }

    pub(super) fn send_refusal(
        &mut self,
        refused: &Refused,
        req: Option<&[u8]>,
        command: Option<(Verb, u64)>,
    ) {
        let mut line = Vec::new();
        refusal::write_reply(&mut line, &refused.clone().reported(&self.session), req, command);
        self.session.outbox().reply(&line, None);
    }

    /// Keeps a command for COMMIT, and answers it.
    fn keep(&mut self, command: &Command<'_>, bytes: &[u8]) {
        let ordinal = self.ordinals.assign();
        let kept = self.transaction.as_mut().map_or(Ok(()), |kept| kept.add(bytes));
        if let Err(refused) = kept {
            let named = (!self.is_verbose).then_some((command.verb(), ordinal));
            return self.send_refusal(&refused, command.req(), named);
        }
        self.replies.clear();
        self.write_ok(command.req());
        self.session.outbox().reply(&self.replies, None);
        self.replies.clear();
    }
}

/// Answers a PING before all that waits.
fn pong(outbox: &Outbox, req: Option<&[u8]>) {
    let mut pong = Vec::new();
    reply::pong(&mut pong, req);
    outbox.notice(&pong);
}
