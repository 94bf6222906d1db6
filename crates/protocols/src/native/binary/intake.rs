//! Decodes incoming commands. Consecutive PUBLISH frames of one read form a batch, and so do
//! consecutive SETTLE frames.

use crate::native::binary::handler::Handler;
use crate::native::binary::publish::PublishBatch;
use crate::native::binary::refusal::write_refused;
use crate::native::binary::settle::{self, SettleBatch};
use crate::native::untaken::Untaken;
use crate::net::door::Door;
use crate::net::log::End;
use crate::net::protocol::{Ahead, Backpressured, Keepalive, Next, Protocol, Stop, Turn, Wait};
use crate::refusal::Refused;
use courant::{Outbox, Refusal, Session};
use courant_wire::binary::{Command, Decoded, decode, reply};
use courant_wire::{BATCH_MAX, Limits};
use std::time::Duration;

/// The commands that have been taken and not run yet. At most one of the two is not empty.
#[derive(Debug, Default)]
struct Batches<'a> {
    publishes: PublishBatch<'a>,
    settles: SettleBatch,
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
        let Decoded::Command { req, command, .. } = decode(input, &Limits::DEFAULT) else {
            return Next::Close(End::Disconnected);
        };
        if matches!(command, Command::Settle(_)) {
            Box::pin(self.run_settles(input)).await;
            return Next::Go;
        }
        self.run_one(req, command).await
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
        let Decoded::Command { req, command, consumed } = decode(input, &Limits::DEFAULT) else {
            return Turn::Stop;
        };
        match command {
            Command::Publish(_) => Turn::InOrder(consumed),
            Command::Ping | Command::Pong => Turn::Now(consumed),
            // A reply would overtake the confirms.
            Command::Settle(_) if req == 0 => Turn::Now(consumed),
            _ => Turn::Stop,
        }
    }
}

impl Keepalive for Handler {
    fn pong_ahead(outbox: &Outbox, input: &[u8]) -> Ahead {
        match decode(input, &Limits::DEFAULT) {
            Decoded::Command { req, command: Command::Ping, consumed } => {
                pong(outbox, req);
                Ahead::Ping(consumed)
            }
            Decoded::Command { command: Command::Pong, consumed, .. } => Ahead::Blank(consumed),
            Decoded::Incomplete { .. } => Ahead::Incomplete,
            _ => Ahead::Other,
        }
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
        self.send_refusal(&Refused::about(refusal, ""), 0);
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
        let (refused, req, bytes) = match decode(input, &Limits::DEFAULT) {
            Decoded::Incomplete { wanted } => return Err(Stop::Incomplete(wanted)),
            Decoded::Command { req, command, consumed } => {
                match self.take_command(req, command, batches) {
                    Ok(()) => return Ok(consumed),
                    Err(Untaken::Stop(stop)) => return Err(stop),
                    Err(Untaken::MayWait) if self.session.is_sharded() => {
                        return Err(Stop::Command(settle::run_bytes(input).max(consumed)));
                    }
                    Err(Untaken::MayWait) => return Err(Stop::Command(consumed)),
                    Err(Untaken::Invalid(refused)) => (refused, req, Some(consumed)),
                }
            }
            Decoded::Refused { error, req, consumed } => (Refused::from(&error), req, consumed),
        };
        // Earlier commands get their replies first.
        self.finish(batches)?;
        self.send_refusal(&refused, req);
        bytes.filter(|_| !refused.closes).ok_or(Stop::Close(End::Refused(refused.refusal)))
    }

    #[inline]
    fn take_command<'a>(
        &mut self,
        req: u32,
        command: Command<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<(), Untaken> {
        let extends_batch = match &command {
            Command::Publish(_) => {
                batches.settles.is_empty() && batches.publishes.len() < BATCH_MAX
            }
            Command::Settle(_) => batches.publishes.is_empty() && !batches.settles.is_full(),
            _ => false,
        };
        if !extends_batch {
            self.finish(batches)?;
        }
        match command {
            Command::Publish(publish) => self.add(req, publish, &mut batches.publishes)?,
            // The results of another shard could wait behind a blocked publish.
            Command::Settle(settle)
                if self.is_elsewhere(&settle) && !self.publisher.is_blocked() =>
            {
                return Err(Untaken::MayWait);
            }
            Command::Settle(settle) => {
                batches.settles.add(&self.session, req, &settle);
                if settle.is_synced {
                    self.settle(&mut batches.settles, true);
                }
            }
            Command::Ping => pong(self.session.outbox(), req),
            Command::Pong => {}
            _ => return Err(Untaken::MayWait),
        }
        Ok(())
    }

    /// Runs the batched commands. Fails if a publish among them is blocked.
    fn finish(&mut self, batches: &mut Batches<'_>) -> Result<(), Stop> {
        self.settle(&mut batches.settles, false);
        self.publish(&mut batches.publishes)
    }

    pub(super) fn send_refusal(&mut self, refused: &Refused, req: u32) {
        let mut frame = Vec::new();
        write_refused(&mut frame, &refused.clone().reported(&self.session), req, (0, 0));
        self.session.outbox().reply(&frame, None);
    }
}

/// Answers a PING before all that waits.
fn pong(outbox: &Outbox, req: u32) {
    let mut pong = Vec::new();
    reply::pong(&mut pong, req);
    outbox.notice(&pong);
}
