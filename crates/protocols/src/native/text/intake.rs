//! Decodes incoming commands, and decides when each of them runs.

use crate::native::acks::{AckBatch, AckShape};
use crate::native::dialect::{Batches, Dialect};
use crate::native::text::acks::{handle_text, leading_acks};
use crate::native::text::publish::{self, Receipt};
use crate::native::text::transaction::Transaction;
use crate::native::text::{Handler, Text, Token, write_error};
use crate::native::untaken::Untaken;
use crate::net::door::Door;
use crate::net::log::End;
use crate::net::protocol::{Ahead, Backpressured, Keepalive, Next, Stop, Turn, Wait};
use crate::publish::Reports;
use crate::refusal::invalid_line;
use courant::{Confirms, Outbox, Refusal, Refused, Selector, Session, Verdict};
use courant_wire::Limits;
use courant_wire::envelope::Envelope;
use courant_wire::text::{Command, Decoded, Verb, decode, reply};
use std::time::Duration;

impl Dialect for Text {
    type Token<'a> = Token<'a>;
    type Receipt = Receipt;
    type Properties<'a> = Envelope;

    #[inline]
    fn take_first<'a>(
        handler: &mut Handler,
        input: &'a [u8],
        batches: &mut Batches<'a, Self>,
    ) -> Result<usize, Stop> {
        let is_overtaking = handler.publisher.is_blocked();
        let ordinal = handler.dialect.ordinals.peek(is_overtaking);
        let (refused, token, bytes) = match decode(input, &Limits::DEFAULT) {
            Decoded::Blank { consumed } => return Ok(consumed),
            Decoded::Incomplete { wanted } => return Err(Stop::Incomplete(wanted)),
            Decoded::Refused { error, consumed, verb, req } => {
                let token = handler.dialect.token(req, Verb::parse(verb), ordinal);
                (invalid_line(&error), token, consumed)
            }
            Decoded::Command { command, consumed } => {
                let token = handler.dialect.token(command.req(), Some(command.verb()), ordinal);
                match handler.take_command(&command, &input[..consumed], token, batches) {
                    Ok(()) => {
                        handler.dialect.ordinals.advance(is_overtaking);
                        return Ok(consumed);
                    }
                    Err(Untaken::Stop(stop)) => return Err(stop),
                    // In a transaction, the acks after an EXTEND have to wait for COMMIT.
                    Err(Untaken::MayWait) if handler.dialect.transaction.is_some() => {
                        return Err(Stop::Command(consumed));
                    }
                    Err(Untaken::MayWait) => {
                        let acks = leading_acks(input).take(handler.awaited_acks_max());
                        let acks: usize = acks.map(|(_, bytes)| bytes).sum();
                        return Err(Stop::Command(acks.max(consumed)));
                    }
                    Err(Untaken::Invalid(refused)) => (refused, token, Some(consumed)),
                }
            }
        };
        // Earlier commands get their replies first.
        handler.finish(batches)?;
        if is_overtaking {
            return Err(Stop::Blocked);
        }
        handler.dialect.ordinals.advance(false);
        let end = End::Refused(refused.refusal);
        handler.reject(refused, token).and(bytes.ok_or(end)).map_err(Stop::Close)
    }

    async fn run(handler: &mut Handler, input: &[u8]) -> Next {
        let Decoded::Command { command, .. } = decode(input, &Limits::DEFAULT) else {
            return Next::Close(End::Disconnected);
        };
        if matches!(command, Command::Settle(_)) {
            Box::pin(handler.run_acks(input)).await;
            return Next::Go;
        }
        let token = handler.next_token(&command);
        let done = handler.run_command(&command).await;
        handler.conclude(done, token)
    }

    fn reply(&self, out: &mut Vec<u8>, session: &Session, reports: Reports<'_, Receipt>) {
        publish::reply(out, session, reports, self.is_verbose);
    }

    #[inline]
    fn write_acked(
        &self,
        out: &mut Vec<u8>,
        token: Token<'_>,
        verdicts: &[(Selector, Verdict)],
        results: &[Result<u32, Refusal>],
    ) {
        match verdicts.iter().zip(results).find_map(|(it, result)| Some((it.0, result.err()?))) {
            Some((selector, refusal)) => {
                write_error(out, &Refused::about(refusal, &handle_text(selector)), token);
            }
            None => self.write_ok(out, token.req),
        }
    }

    fn write_error(out: &mut Vec<u8>, refused: &Refused, token: Token<'_>) {
        write_error(out, refused, token);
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
        let (command, bytes) = match decode(input, &Limits::DEFAULT) {
            Decoded::Command { command, consumed } => (command, consumed),
            Decoded::Blank { consumed } => return Turn::Now(consumed),
            Decoded::Incomplete { .. } | Decoded::Refused { .. } => return Turn::Stop,
        };
        let has_reply = self.dialect.is_verbose || command.req().is_some();
        match &command {
            Command::Publish(_) => Turn::Publish(bytes),
            Command::Ping { .. } | Command::Pong => Turn::Now(bytes),
            Command::Settle(ack) => {
                let shape = AckShape {
                    is_extension: ack.verb == Verb::Extend,
                    is_cumulative: ack.upto().is_some(),
                    has_reply: has_reply || ack.options.confirm_synced(),
                };
                self.classify_ack(shape, ack.handles(), bytes)
            }
            _ => Turn::Stop,
        }
    }

    fn is_awaited(&mut self, mut carry: &[u8], is_reset: bool) -> bool {
        loop {
            match decode(carry, &Limits::DEFAULT) {
                Decoded::Command { command: Command::Quit { .. }, .. } => return false,
                Decoded::Command { consumed, .. } | Decoded::Blank { consumed } => {
                    carry = &carry[consumed..];
                }
                _ => return is_reset && self.session.is_consumer(),
            }
        }
    }

    fn note_postponed(&mut self, command: &[u8], turn: Turn) {
        self.dialect.ordinals.postpone();
        let mut batch = AckBatch::default();
        if let Some((ack, _)) = leading_acks(command).next()
            && self.add_ack(&ack, Token::default(), &mut batch).is_ok()
        {
            self.postpone_ack(&batch, turn);
        }
    }
}

impl Keepalive for Handler {
    const WRITE_PROBE: fn(&mut Vec<u8>) = reply::ping;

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
        self.dialect.ordinals.skip(count);
    }

    fn ping_every(&self, door: &Door) -> Duration {
        door.ping_every.max(self.ping_every_min)
    }

    fn refuse(&mut self, refusal: Refusal) {
        let _ = self.reject(refusal.into(), Token::default());
    }
}

impl Handler {
    /// Returns the token of a command that runs by itself, and counts the command.
    pub(super) fn next_token<'a>(&mut self, command: &Command<'a>) -> Token<'a> {
        let ordinal = self.dialect.ordinals.peek(false);
        self.dialect.ordinals.advance(false);
        self.dialect.token(command.req(), Some(command.verb()), ordinal)
    }

    #[inline]
    fn take_command<'a>(
        &mut self,
        command: &Command<'a>,
        bytes: &[u8],
        token: Token<'a>,
        batches: &mut Batches<'a, Text>,
    ) -> Result<(), Untaken> {
        if let Some(transaction) = &mut self.dialect.transaction
            && Transaction::takes(command)
        {
            transaction.add(bytes)?;
            self.finish(batches)?;
            self.dialect.write_ok(&mut self.replies, token.req);
            self.send_replies();
            return Ok(());
        }
        if let Command::Publish(publish) = command {
            self.acknowledge(&mut batches.acks);
            return self.add(publish, token, &mut batches.publishes);
        }
        if command.verb() == Verb::Ack && !batches.publishes.is_empty() {
            self.confirms = Confirms::Ignored;
        }
        if !matches!(command, Command::Settle(_)) || !batches.publishes.is_empty() {
            self.finish(batches)?;
        }
        match command {
            Command::Ping { .. } => pong(self.session.outbox(), token.req),
            Command::Pong => {}
            Command::Settle(ack) if !self.awaits_results(ack.handles().chain(ack.upto())) => {
                self.add_ack(ack, token, &mut batches.acks)?;
                self.acknowledge_if_due(&mut batches.acks);
            }
            _ => return Err(Untaken::MayWait),
        }
        Ok(())
    }
}

/// Answers a PING ahead of all replies that wait.
fn pong(outbox: &Outbox, req: Option<&[u8]>) {
    let mut pong = Vec::new();
    reply::pong(&mut pong, req);
    outbox.notice(&pong);
}
