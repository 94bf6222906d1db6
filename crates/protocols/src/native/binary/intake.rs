//! Decodes incoming commands, and decides when each of them runs.

use crate::native::acks::{AckBatch, AckShape};
use crate::native::binary::acks::leading_acks;
use crate::native::binary::publish::{self, Receipt};
use crate::native::binary::{Binary, Handler, error_frame};
use crate::native::dialect::{Batches, Dialect};
use crate::native::untaken::Untaken;
use crate::net::door::Door;
use crate::net::log::End;
use crate::net::protocol::{Ahead, Backpressured, Keepalive, Next, Stop, Turn, Wait};
use crate::publish::Reports;
use crate::refusal::{invalid_frame, invalid_line};
use courant::{Outbox, Refusal, Refused, Selector, Session, Verdict};
use courant_wire::binary::{self, Closes, Command, Decoded, WireError, decode, reply};
use courant_wire::{BATCH_MAX, Limits};
use std::time::Duration;

impl Dialect for Binary {
    type Token<'a> = u32;
    type Receipt = Receipt;
    type Properties<'a> = binary::Properties<'a>;

    #[inline]
    fn take_first<'a>(
        handler: &mut Handler,
        input: &'a [u8],
        batches: &mut Batches<'a, Self>,
    ) -> Result<usize, Stop> {
        let (refused, req, bytes) = match decode(input, &Limits::DEFAULT) {
            Decoded::Incomplete { wanted } => return Err(Stop::Incomplete(wanted)),
            Decoded::Command { req, command, consumed } => {
                match handler.take_command(req, command, batches) {
                    Ok(()) => return Ok(consumed),
                    Err(Untaken::Stop(stop)) => return Err(stop),
                    Err(Untaken::MayWait) => {
                        let acks = leading_acks(input).take(handler.awaited_acks_max());
                        let acks: usize = acks.map(|(.., bytes)| bytes).sum();
                        return Err(Stop::Command(acks.max(consumed)));
                    }
                    Err(Untaken::Invalid(refused)) => (refused, req, Some(consumed)),
                }
            }
            // The end of the frame is known, so no error in its line closes the connection.
            Decoded::Refused { error: WireError::Line(error), req, consumed: Some(bytes) } => {
                handler.finish(batches)?;
                let refused = invalid_line(&error);
                let frame =
                    binary::Refused { closes: Closes::Nothing, ..error_frame(&refused, req) };
                reply::refused(&mut handler.replies, &frame);
                handler.send_replies();
                return Ok(bytes);
            }
            Decoded::Refused { error, req, consumed } => (invalid_frame(&error), req, consumed),
        };
        // Earlier commands get their replies first.
        handler.finish(batches)?;
        let end = End::Refused(refused.refusal);
        handler.reject(refused, req).and(bytes.ok_or(end)).map_err(Stop::Close)
    }

    async fn run(handler: &mut Handler, input: &[u8]) -> Next {
        let Decoded::Command { req, command, .. } = decode(input, &Limits::DEFAULT) else {
            return Next::Close(End::Disconnected);
        };
        if matches!(command, Command::Settle(_)) {
            Box::pin(handler.run_acks(input)).await;
            return Next::Go;
        }
        let done = handler.run_command(req, &command).await;
        handler.conclude(done, req)
    }

    fn reply(&self, out: &mut Vec<u8>, session: &Session, reports: Reports<'_, Receipt>) {
        publish::reply(out, session, reports, self.marks_duplicates);
    }

    #[inline]
    fn write_acked(
        &self,
        out: &mut Vec<u8>,
        req: u32,
        _: &[(Selector, Verdict)],
        results: &[Result<u32, Refusal>],
    ) {
        let mut done = 0;
        for (index, result) in (0..).zip(results) {
            match *result {
                Ok(count) => done += count,
                Err(refusal) => {
                    let refused = refusal.into();
                    reply::refused(
                        out,
                        &binary::Refused { index, count: 1, ..error_frame(&refused, req) },
                    );
                }
            }
        }
        if req != 0 {
            reply::ok(out, req, done, b"");
        }
    }

    fn write_error(out: &mut Vec<u8>, refused: &Refused, req: u32) {
        reply::refused(out, &error_frame(refused, req));
    }
}

impl Backpressured for Handler {
    fn blocked(&self) -> Option<(&Session, Wait)> {
        self.publisher.is_blocked().then_some((&self.session, Wait::Room))
    }

    async fn resume(&mut self) -> Next {
        self.resume_publishes()
    }

    fn classify(&self, input: &[u8]) -> Turn {
        let Decoded::Command { req, command, consumed } = decode(input, &Limits::DEFAULT) else {
            return Turn::Stop;
        };
        match command {
            Command::Publish(_) => Turn::Publish(consumed),
            Command::Ping | Command::Pong => Turn::Now(consumed),
            Command::Settle(ack) => {
                let shape = AckShape {
                    is_extension: matches!(ack.verdict, binary::Verdict::Extend { .. }),
                    is_cumulative: ack.is_upto,
                    has_reply: req != 0,
                };
                self.classify_ack(shape, ack.handles, consumed)
            }
            _ => Turn::Stop,
        }
    }

    fn is_awaited(&mut self, mut carry: &[u8], is_reset: bool) -> bool {
        loop {
            match decode(carry, &Limits::DEFAULT) {
                Decoded::Command { command: Command::Quit, .. } => return false,
                Decoded::Command { consumed, .. } => carry = &carry[consumed..],
                _ => return is_reset && self.session.is_consumer(),
            }
        }
    }

    fn note_postponed(&mut self, command: &[u8], turn: Turn) {
        if let Some((req, ack, _)) = leading_acks(command).next() {
            let mut batch = AckBatch::default();
            self.add_ack(req, &ack, &mut batch);
            self.postpone_ack(&batch, turn);
        } else if let Decoded::Command { command: Command::Publish(publish), .. } =
            decode(command, &Limits::DEFAULT)
            && let Some(name) = publish.job_queue
        {
            *self.postponed_outputs.entry(name.into()).or_default() += 1;
            self.session.add_job_queue(name);
        }
    }
}

impl Keepalive for Handler {
    const WRITE_PROBE: fn(&mut Vec<u8>) = reply::ping;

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

    fn ping_every(&self, door: &Door) -> Duration {
        door.ping_every.max(self.ping_every_min)
    }

    fn refuse(&mut self, refusal: Refusal) {
        let _ = self.reject(refusal.into(), 0);
    }
}

impl Handler {
    #[inline]
    fn take_command<'a>(
        &mut self,
        req: u32,
        command: Command<'a>,
        batches: &mut Batches<'a, Binary>,
    ) -> Result<(), Untaken> {
        let Batches { publishes, acks } = batches;
        let extends_batch = match &command {
            Command::Publish(publish) => {
                acks.is_empty()
                    && publishes.len() < BATCH_MAX
                    && publish.job_queue.is_some() == self.session.has_job_queue()
            }
            Command::Settle(_) => publishes.is_empty() && acks.verdicts.all.len() < BATCH_MAX,
            _ => false,
        };
        if !extends_batch {
            self.finish(batches)?;
        }
        match command {
            Command::Publish(publish) => self.add(req, publish, &mut batches.publishes)?,
            Command::Settle(ack) if !self.awaits_results(ack.handles.clone()) => {
                self.add_ack(req, &ack, &mut batches.acks);
                self.acknowledge_if_due(&mut batches.acks);
            }
            Command::Ping => pong(self.session.outbox(), req),
            Command::Pong => {}
            _ => return Err(Untaken::MayWait),
        }
        Ok(())
    }
}

/// Answers a PING ahead of all replies that wait.
fn pong(outbox: &Outbox, req: u32) {
    let mut pong = Vec::new();
    reply::pong(&mut pong, req);
    outbox.notice(&pong);
}
