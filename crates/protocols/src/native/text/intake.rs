//! Decodes incoming commands. Consecutive PUBs of one read form a batch, and so do consecutive
//! acknowledgments.

use crate::native::first_use::{Batched, Cut};
use crate::native::text::command::SettleBatch;
use crate::native::text::handler::Handler;
use crate::native::text::publish::{PublishBatch, is_plain};
use crate::native::text::refusal;
use crate::native::text::remote_acks::settle_of;
use crate::native::text::transaction::Transaction;
use crate::net::connection::{Next, Protocol, Stop};
use crate::net::door::Door;
use crate::net::keepalive::Ahead;
use crate::net::log::End;
use crate::refusal::Refused;
use courant::{Outbox, Refusal, Session};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Verb, decode, reply};
use std::borrow::Cow;
use std::time::Duration;

/// A command that asks for nothing.
const NOTHING: &[u8] = b"PONG\r\n";

impl Protocol for Handler {
    const QUIT_WAITS_FOR_SHARDS: bool = true;

    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        // The destinations of a transaction are created when it is committed.
        let looks_ahead = self.first_use.is_on && self.transaction.is_none();
        let cut = looks_ahead.then(|| self.first_use.look_ahead(&self.session, input, batched));
        let cut = cut.flatten();
        let (at, stop) = Cut::stop(cut, self.take_all(Cut::apply(cut, input)));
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
        let Decoded::Command { command, .. } = decode(input, &Limits::DEFAULT) else {
            return Next::Close(End::Disconnected);
        };
        if settle_of(&command).is_some() {
            Box::pin(self.run_settles(input)).await;
            return Next::Go;
        }
        self.ordinal += 1;
        self.run_one(&command, self.ordinal).await
    }

    /// In the carried bytes a PONG takes the place of each, which counts as a command as it did.
    fn settle_ahead(&mut self, carry: &mut Vec<u8>) -> usize {
        let (mut at, mut first, mut ordinal) = (0, 0, self.ordinal);
        loop {
            let mut batch = SettleBatch::default();
            let consumed = match decode(&carry[at..], &Limits::DEFAULT) {
                Decoded::Blank { consumed } => {
                    at += consumed;
                    continue;
                }
                Decoded::Command { command, consumed } => {
                    ordinal += 1;
                    match &command {
                        Command::Publish(_) | Command::Pong => {
                            at += consumed;
                            first = if first == 0 { at } else { first };
                            continue;
                        }
                        Command::Ping { .. } => pong(self.session.outbox(), command.req()),
                        Command::Ack(settle)
                        | Command::Nack(settle)
                        | Command::Reject(settle)
                        | Command::Extend(settle)
                            if !self.is_verbose
                                && command.req().is_none()
                                && !settle.options.confirm_synced() =>
                        {
                            let verb = command.verb();
                            if self.add_settle(verb, settle, ordinal, &mut batch).is_err() {
                                return first;
                            }
                            self.settle(&mut batch, false);
                        }
                        _ => return first,
                    }
                    consumed
                }
                Decoded::Incomplete { .. } | Decoded::Refused { .. } => return first,
            };
            carry.splice(at..at + consumed, NOTHING.iter().copied());
            at += NOTHING.len();
        }
    }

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
        self.ordinal += count;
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
    /// Takes the commands at the start of the input into batches, and runs those.
    #[inline]
    fn take_all(&mut self, input: &[u8]) -> (usize, Stop) {
        let mut publishes = PublishBatch::default();
        let mut settles = SettleBatch::default();
        let mut at = 0;
        // Where the batch of PUBs that is not published yet begins, and its first ordinal.
        let mut batch_start = (0, self.ordinal);
        let stop = loop {
            let (command, consumed) = match decode(&input[at..], &Limits::DEFAULT) {
                Decoded::Command { command, consumed } => (command, consumed),
                Decoded::Blank { consumed } => {
                    at += consumed;
                    continue;
                }
                Decoded::Incomplete { wanted } => break Stop::Incomplete(wanted),
                Decoded::Refused { error, consumed, verb, req } => {
                    if self.finish(&mut publishes, &mut settles).is_err() {
                        return self.rewind(publishes.done().unwrap_or(batch_start));
                    }
                    self.ordinal += 1;
                    let refused = Refused::from(&error);
                    let command = self.command_of(verb);
                    self.send_refusal(&refused, req, command);
                    match consumed {
                        Some(consumed) if !refused.closes => at += consumed,
                        _ => break Stop::Close(End::Refused(refused.refusal)),
                    }
                    continue;
                }
            };
            if self.transaction.is_some() && Transaction::takes(&command) {
                self.keep(&command, &input[at..at + consumed]);
                at += consumed;
                continue;
            }
            if !extends_batch(&command, &publishes, &settles) {
                // Order: what came before is done before.
                if self.finish(&mut publishes, &mut settles).is_err() {
                    return self.rewind(publishes.done().unwrap_or(batch_start));
                }
            }
            if publishes.is_empty() {
                batch_start = (at, self.ordinal);
            }
            match self.take_one(&command, &mut publishes, &mut settles) {
                Ok(true) if self.consumer.must_pause => {
                    at += consumed;
                    break Stop::Command(0);
                }
                Ok(true) => {
                    at += consumed;
                    publishes.note_end(at);
                }
                Ok(false) => {
                    break Stop::Command(self.remote_ack_bytes(&input[at..]).max(consumed));
                }
                Err(Stop::Backpressure) => {
                    self.ordinal -= 1;
                    break Stop::Backpressure;
                }
                Err(stop) => break stop,
            }
        };
        if self.finish(&mut publishes, &mut settles).is_err() {
            return self.rewind(publishes.done().unwrap_or(batch_start));
        }
        self.session.outbox().flush_news();
        (at, stop)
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
        self.ordinal += 1;
        let kept = self.transaction.as_mut().map_or(Ok(()), |kept| kept.add(bytes));
        if let Err(refused) = kept {
            let named = (!self.is_verbose).then_some((command.verb(), self.ordinal));
            return self.send_refusal(&refused, command.req(), named);
        }
        self.replies.clear();
        self.write_ok(command.req());
        self.session.outbox().reply(&self.replies, None);
        self.replies.clear();
    }

    fn rewind(&mut self, (at, ordinal): (usize, u64)) -> (usize, Stop) {
        self.ordinal = ordinal;
        if self.session.forget_destinations() {
            self.last_destination.word = None;
        }
        self.session.outbox().flush();
        (at, Stop::Backpressure)
    }

    fn command_of(&self, verb: &[u8]) -> Option<(Verb, u64)> {
        if self.is_verbose { None } else { Some((Verb::parse(verb)?, self.ordinal)) }
    }

    /// Takes one command into a batch, or does it. `Ok(false)` if it may have to wait.
    fn take_one<'a>(
        &mut self,
        command: &Command<'a>,
        publishes: &mut PublishBatch<'a>,
        settles: &mut SettleBatch<'a>,
    ) -> Result<bool, Stop> {
        let ordinal = self.ordinal + 1;
        let done = match command {
            Command::Publish(publish) if is_plain(publish) => {
                self.add_plain(publish, ordinal, publishes).map_err(|r| (r, publishes))
            }
            Command::Publish(publish) => match self.publish_with_options(publish, ordinal) {
                Ok(Ok(())) => Ok(()),
                Ok(Err(courant::Backpressure)) => {
                    self.ordinal += 1;
                    return Err(Stop::Backpressure);
                }
                Err(refused) => Err((refused, publishes)),
            },
            Command::Ack(settle)
            | Command::Nack(settle)
            | Command::Reject(settle)
            | Command::Extend(settle) => {
                if self.is_elsewhere(settle) {
                    return Ok(false);
                }
                let added = self.add_settle(command.verb(), settle, ordinal, settles);
                if added.is_ok() && settle.options.confirm_synced() {
                    self.settle(settles, true);
                }
                added.map_err(|refused| (refused, publishes))
            }
            Command::Ping { .. } => {
                pong(self.session.outbox(), command.req());
                Ok(())
            }
            Command::Pong => Ok(()),
            _ => return Ok(false),
        };
        self.ordinal = ordinal;
        if let Err((refused, publishes)) = done {
            if self.publish(publishes).is_err() {
                return Err(Stop::Backpressure);
            }
            let named = (!self.is_verbose).then_some((command.verb(), ordinal));
            self.send_refusal(&refused, command.req(), named);
            if refused.closes {
                return Err(Stop::Close(End::Refused(refused.refusal)));
            }
        }
        Ok(true)
    }

    /// Does what was batched, in order: at most one of the two batches holds anything.
    fn finish(
        &mut self,
        publishes: &mut PublishBatch<'_>,
        settles: &mut SettleBatch<'_>,
    ) -> Result<(), courant::Backpressure> {
        self.publish(publishes)?;
        self.settle(settles, false);
        Ok(())
    }
}

/// Returns true if a command can join the batch that is being collected.
#[inline]
fn extends_batch(
    command: &Command<'_>,
    publishes: &PublishBatch<'_>,
    settles: &SettleBatch<'_>,
) -> bool {
    match command {
        Command::Publish(publish) => settles.is_empty() && is_plain(publish),
        Command::Ack(_) | Command::Nack(_) | Command::Reject(_) | Command::Extend(_) => {
            publishes.is_empty()
        }
        _ => false,
    }
}

/// Decodes the first command, unless it is incomplete or may have to wait.
fn batched(input: &[u8]) -> Option<Batched<'_>> {
    let (bytes, to) = match decode(input, &Limits::DEFAULT) {
        Decoded::Command { command: Command::Publish(publish), consumed } => {
            let to = publish.destination;
            let name = to.name(&mut Vec::new()).map(str::to_owned);
            (consumed, name.ok().map(|name| (to.kind, Cow::Owned(name))))
        }
        Decoded::Command {
            command:
                Command::Ack(_)
                | Command::Nack(_)
                | Command::Reject(_)
                | Command::Extend(_)
                | Command::Ping { .. }
                | Command::Pong,
            consumed,
        }
        | Decoded::Blank { consumed }
        | Decoded::Refused { consumed: Some(consumed), .. } => (consumed, None),
        _ => return None,
    };
    Some(Batched { bytes, to })
}

/// Answers a PING before all that waits.
fn pong(outbox: &Outbox, req: Option<&[u8]>) {
    let mut pong = Vec::new();
    reply::pong(&mut pong, req);
    outbox.notice(&pong);
}
