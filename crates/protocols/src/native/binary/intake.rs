//! Decodes incoming commands. Consecutive PUBLISH frames of one read form a batch, and so do
//! consecutive SETTLE frames.

use crate::native::binary::handler::Handler;
use crate::native::binary::publish::PublishBatch;
use crate::native::binary::refusal::write_refused;
use crate::native::binary::settle::{self, SettleBatch};
use crate::native::first_use::{Batched, Cut};
use crate::net::connection::{Next, Protocol, Stop};
use crate::net::door::Door;
use crate::net::keepalive::Ahead;
use crate::net::log::End;
use crate::refusal::Refused;
use courant::{Outbox, Refusal, Session};
use courant_wire::Limits;
use courant_wire::binary::{Command, Decoded, decode, reply};
use std::borrow::Cow;
use std::time::Duration;

/// What was read and is not done yet, in order: at most one of the two batches holds anything.
#[derive(Debug, Default)]
struct Batches<'a> {
    publishes: PublishBatch<'a>,
    settles: SettleBatch,
}

/// Where the frame begins that found no room.
type NoRoomAt = usize;

impl Protocol for Handler {
    const QUIT_WAITS_FOR_SHARDS: bool = true;

    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        let cut = if self.first_use.is_on { self.look_ahead(input) } else { None };
        let mut batches = Batches::default();
        let taken = self.take_all(Cut::apply(cut, input), &mut batches);
        let taken = taken.and_then(|taken| self.finish(&mut batches).map(|()| taken));
        self.session.outbox().flush_news();
        let (at, stop) = Cut::stop(cut, taken.unwrap_or_else(|start| (start, Stop::Backpressure)));
        self.first_use.note_stop(stop);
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

    fn settle_ahead(&mut self, carry: &mut Vec<u8>) -> usize {
        let (mut at, mut first) = (0, 0);
        while let Some(Decoded::Command { req, command, consumed }) =
            carry.get(at..).map(|ahead| decode(ahead, &Limits::DEFAULT))
        {
            match command {
                Command::Ping => {
                    pong(self.session.outbox(), req);
                    carry.drain(at..at + consumed);
                }
                Command::Publish(_) | Command::Pong => {
                    at += consumed;
                    first = if first == 0 { at } else { first };
                }
                Command::Settle(settle) if req == 0 => {
                    let mut batch = SettleBatch::default();
                    batch.add(&self.session, req, &settle);
                    let is_synced = settle.is_synced;
                    self.settle(&mut batch, is_synced);
                    carry.drain(at..at + consumed);
                }
                _ => break,
            }
        }
        first
    }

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

    fn note_pongs(&mut self, _: u64) {}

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
    fn look_ahead(&mut self, input: &[u8]) -> Option<Cut> {
        if self.published > 0 {
            // A part of the first frame has already been published.
            self.first_use.skip_next();
        }
        self.first_use.look_ahead(&self.session, input, batched)
    }

    /// Takes what stands at the beginning into the batches, or does it.
    fn take_all<'a>(
        &mut self,
        input: &'a [u8],
        batches: &mut Batches<'a>,
    ) -> Result<(usize, Stop), NoRoomAt> {
        let mut at = 0;
        loop {
            let ahead = input.get(at..).unwrap_or_default();
            let (refused, req, consumed) = match decode(ahead, &Limits::DEFAULT) {
                Decoded::Incomplete { wanted } => return Ok((at, Stop::Incomplete(wanted))),
                Decoded::Command { req, command, consumed } => {
                    match self.take_one((req, at), command, batches)? {
                        Ok(true) if self.consumer.must_pause => {
                            return Ok((at + consumed, Stop::Command(0)));
                        }
                        Ok(true) => {
                            at += consumed;
                            continue;
                        }
                        Ok(false) if self.session.is_sharded() => {
                            return Ok((at, Stop::Command(settle::run_bytes(ahead).max(consumed))));
                        }
                        Ok(false) => return Ok((at, Stop::Command(consumed))),
                        Err(refused) => (refused, req, Some(consumed)),
                    }
                }
                Decoded::Refused { error, req, consumed } => (Refused::from(&error), req, consumed),
            };
            // Messages before it are answered before it.
            self.finish(batches)?;
            self.send_refusal(&refused, req);
            match consumed {
                Some(consumed) if !refused.closes => at += consumed,
                _ => return Ok((at, Stop::Close(End::Refused(refused.refusal)))),
            }
        }
    }

    /// Takes one command into a batch, or does it. `false` if it may have to wait.
    fn take_one<'a>(
        &mut self,
        (req, at): (u32, usize),
        command: Command<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<Result<bool, Refused>, NoRoomAt> {
        let Batches { publishes, settles } = batches;
        let goes_on = match &command {
            Command::Publish(_) => settles.is_empty() && !publishes.is_full(),
            Command::Settle(_) => publishes.is_empty() && !settles.is_full(),
            _ => false,
        };
        if !goes_on {
            // Order: what came before is done before.
            self.publish(publishes)?;
            self.settle(settles, false);
        }
        match command {
            Command::Publish(publish) => {
                if let Err(refused) = self.add((req, at), publish, publishes) {
                    return Ok(Err(refused));
                }
            }
            Command::Settle(settle) if self.is_elsewhere(&settle) => return Ok(Ok(false)),
            Command::Settle(settle) => {
                settles.add(&self.session, req, &settle);
                if settle.is_synced {
                    self.settle(settles, true);
                }
            }
            Command::Ping => pong(self.session.outbox(), req),
            Command::Pong => {}
            _ => return Ok(Ok(false)),
        }
        Ok(Ok(true))
    }

    /// Does what was batched.
    fn finish(&mut self, batches: &mut Batches<'_>) -> Result<(), NoRoomAt> {
        self.publish(&mut batches.publishes)?;
        self.settle(&mut batches.settles, false);
        Ok(())
    }

    pub(super) fn send_refusal(&mut self, refused: &Refused, req: u32) {
        let mut frame = Vec::new();
        write_refused(&mut frame, &refused.clone().reported(&self.session), req, (0, 0));
        self.session.outbox().reply(&frame, None);
    }
}

/// Decodes the first command, unless it is incomplete or may have to wait.
fn batched(input: &[u8]) -> Option<Batched<'_>> {
    let (bytes, to) = match decode(input, &Limits::DEFAULT) {
        Decoded::Command { command: Command::Publish(publish), consumed, .. } => {
            let to = publish.head.destination;
            (consumed, to.name().ok().map(|name| (to.kind, Cow::Borrowed(name))))
        }
        Decoded::Command {
            command: Command::Settle(_) | Command::Ping | Command::Pong,
            consumed,
            ..
        }
        | Decoded::Refused { consumed: Some(consumed), .. } => (consumed, None),
        _ => return None,
    };
    Some(Batched { bytes, to })
}

/// Answers a PING before all that waits.
fn pong(outbox: &Outbox, req: u32) {
    let mut pong = Vec::new();
    reply::pong(&mut pong, req);
    outbox.notice(&pong);
}
