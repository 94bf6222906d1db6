//! Runs every command except PUB.
//!
//! The acknowledgments of one read form one batch ([`SettleBatch`]). Commands that may wait for a
//! commit or for the disk run in the async [`Handler::run_one`]. Everything before it is
//! synchronous.

use crate::consumer::{self, Verdicts};
use crate::native::admin;
use crate::native::option::text;
use crate::native::text::handler::Handler;
use crate::native::text::live::LiveFrames;
use crate::native::text::transaction::Transaction;
use crate::native::text::{message, refusal};
use crate::net::log::End;
use crate::net::protocol::Next;
use crate::net::write_buffer;
use crate::refusal::Refused;
use crate::subscriptions::Subscription;
use courant::{
    ConfirmLevel, Lease, Operation, Refusal, Selector, Session, Settling, SubscribeOptions,
    Subscribed, Ticket, Verdict,
};
use courant_wire::text::{
    AckMode, Command, Destination, DestinationKind, Key, Line, Options, Settle, SubMode, Verb,
    reply,
};
use std::sync::Arc;

/// Settles of one read that go to the broker together.
#[derive(Debug, Default)]
pub(crate) struct SettleBatch<'a> {
    pub(super) verdicts: Verdicts,
    /// Verb, token, ordinal and number of verdicts of each command.
    asked: Vec<(Verb, Option<&'a [u8]>, u64, usize)>,
}

impl SettleBatch<'_> {
    pub(super) fn verdicts(&self) -> &[(Selector, Verdict)] {
        &self.verdicts.all
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.asked.is_empty()
    }
}

impl Handler {
    /// Adds an ACK, NACK, REJECT or EXTEND to the batch. An error leaves the batch unchanged.
    pub(crate) fn add_settle<'a>(
        &self,
        verb: Verb,
        settle: &Settle<'a>,
        ordinal: u64,
        batch: &mut SettleBatch<'a>,
    ) -> Result<(), Refused> {
        let options = &settle.options;
        let (delay_ms, snooze_ms) = (options.number(Key::DelayMs), options.number(Key::Snooze));
        let fallback_ms = if verb == Verb::Nack { fallback_delay(options)? } else { None };
        let verdict = match (verb, delay_ms.or(fallback_ms), snooze_ms) {
            (Verb::Ack, ..) => Verdict::Ack,
            (Verb::Nack, None, None) if options.yes_no(Key::Requeue) == Some(false) => {
                Verdict::Reject
            }
            (Verb::Nack, None, None) => Verdict::Nack,
            (Verb::Nack, ..) if options.yes_no(Key::Requeue) == Some(false) => {
                let sentence = "requeue:no cannot be combined with delay: or snooze:";
                return Err(Refused::bad_option(sentence));
            }
            (Verb::Nack, Some(ms), None) => Verdict::NackFor(ms),
            (Verb::Nack, None, Some(ms)) => Verdict::Snooze(ms),
            (Verb::Nack, Some(_), Some(_)) => {
                return Err(Refused::bad_option("delay: cannot be combined with snooze:"));
            }
            (Verb::Reject, ..) => Verdict::Reject,
            _ => Verdict::Extend(settle.options.number(Key::Ms)),
        };
        let (reason, before) = (text(options, Key::Reason)?, batch.verdicts.all.len());
        let one = |courant_wire::Handle { id, lease }| {
            Session::selector(id.shard, id.seq, lease.map(Lease))
        };
        batch.verdicts.all.extend(settle.handles().map(|handle| (one(handle), verdict)));
        if let Some(Selector::One(handle)) = settle.upto().map(one) {
            batch.verdicts.all.push((Selector::UpTo(handle), verdict));
        }
        if fallback_ms.is_some() {
            self.session.prefer_retry_delay(&mut batch.verdicts.all[before..]);
        }
        if let Some(reason) = reason {
            batch.verdicts.explain(before, reason);
        }
        let count = batch.verdicts.all.len() - before;
        batch.asked.push((verb, settle.options.req(), ordinal, count));
        Ok(())
    }

    /// Settles the batch and adds the replies.
    #[inline]
    pub(crate) fn settle(&mut self, batch: &mut SettleBatch<'_>, is_synced: bool) {
        if batch.is_empty() {
            return;
        }
        let after = self.consumer.settle(&mut self.session, &batch.verdicts, is_synced);
        self.answer_settles(batch, after);
    }

    /// Adds the replies to a batch that has been applied, and empties it.
    #[inline]
    pub(super) fn answer_settles(
        &mut self,
        batch: &mut SettleBatch<'_>,
        after: Option<(Ticket, ConfirmLevel)>,
    ) {
        self.replies.clear();
        let mut at = 0;
        for (verb, req, ordinal, count) in batch.asked.drain(..) {
            let results = self.consumer.settled.get(at..at + count).unwrap_or_default();
            let failed = results.iter().position(Result::is_err);
            match failed.and_then(|i| Some((i, results.get(i)?.err()?))) {
                Some((i, refusal)) => {
                    let subject =
                        batch.verdicts.all.get(at + i).map(subject_of).unwrap_or_default();
                    let refused = Refused::about(refusal, &subject);
                    let command = (!self.is_verbose).then_some((verb, ordinal));
                    refusal::write_reply(&mut self.replies, &refused, req, command);
                }
                None => self.write_ok(req),
            }
            at += count;
        }
        batch.verdicts.clear();
        self.session.outbox().reply(&self.replies, after);
        self.replies.clear();
    }

    /// Does any other command, waiting where it has to. The reply is added.
    pub(super) async fn run_one(&mut self, command: &Command<'_>, ordinal: u64) -> Next {
        self.replies.clear();
        let (verb, req) = (command.verb(), command.req());
        self.consumer.forget_ended(&mut self.session);
        let done = self.carry_out(command).await;
        let mut next = if verb == Verb::Quit { Next::Close(End::Quit) } else { Next::Go };
        if let Err(refused) = done {
            let refused = refused.reported(&self.session);
            self.replies.clear();
            let command = (!self.is_verbose).then_some((verb, ordinal));
            refusal::write_reply(&mut self.replies, &refused, req, command);
            if refused.closes {
                next = Next::Close(End::Refused(refused.refusal));
            }
        }
        self.session.outbox().reply(&self.replies, None);
        write_buffer::clear(&mut self.replies);
        if verb == Verb::Sub {
            self.session.begin_deliveries();
        }
        self.session.outbox().flush();
        next
    }

    /// Does a command that is the connection's own, or one of those in `admin.rs`. What there is to
    /// say is in the replies, unless it is refused.
    async fn carry_out(&mut self, command: &Command<'_>) -> Result<(), Refused> {
        let req = command.req();
        match command {
            Command::Subscribe { destination, options } => {
                self.subscribe(destination, options).await
            }
            Command::Unsubscribe { sub_id, .. } => {
                self.consumer.unsubscribe(&mut self.session, sub_id)?;
                self.write_ok(req);
                Ok(())
            }
            Command::Credit { sub_id: Some(sub_id), n: Some(n), .. } => {
                self.consumer.credit(&mut self.session, sub_id, *n)?;
                self.write_ok(req);
                Ok(())
            }
            Command::Credit { n, options, .. } => {
                self.session.set_credit(*n, options.number(Key::Bytes));
                self.write_ok(req);
                Ok(())
            }
            Command::Get { destination, options } => self.get(destination, options).await,
            Command::Quit { .. } => {
                Line::ok(&mut self.replies, req).end();
                Ok(())
            }
            Command::Begin { .. } if self.transaction.is_some() => Err(Refused::bad_option(
                "a transaction is already open. Send COMMIT or ROLLBACK first",
            )),
            Command::Begin { .. } => {
                self.transaction = Some(Transaction::default());
                self.write_ok(req);
                Ok(())
            }
            Command::Rollback { .. } => {
                let there = self.transaction.take();
                there.ok_or(Refused::bad_option(
                    "there is no transaction to roll back. Send BEGIN first",
                ))?;
                self.write_ok(req);
                Ok(())
            }
            Command::Commit { .. } => {
                let words = self.commit().await?;
                self.write_words(req, &words);
                Ok(())
            }
            Command::Connect { .. } => Err(Refused::about(Refusal::AlreadyConnected, "")),
            // Settles and PING are the reader's; PONG has no reply.
            _ => {
                let words = admin::run(&mut self.session, command).await?;
                for fields in &words.items {
                    self.replies.extend_from_slice(b"ITEM");
                    self.replies.extend_from_slice(fields);
                    self.replies.push(b'\n');
                }
                let is_asked = command.options().yes_no(Key::Passive) == Some(true);
                if words.ok.is_empty() && !is_asked {
                    self.write_ok(req);
                    return Ok(());
                }
                self.write_words(req, &words.ok);
                Ok(())
            }
        }
    }

    /// An OK with fields, which have a space before each.
    fn write_words(&mut self, req: Option<&[u8]>, words: &[u8]) {
        Line::ok(&mut self.replies, req).end();
        self.replies.pop();
        self.replies.extend_from_slice(words);
        self.replies.push(b'\n');
    }

    async fn subscribe(
        &mut self,
        destination: &Destination<'_>,
        options: &Options<'_>,
    ) -> Result<(), Refused> {
        let mut buffer = Vec::new();
        let name = destination.name(&mut buffer)?;
        let key = text(options, Key::RoutingKey)?.unwrap_or_default();
        let what = (destination.kind, name);
        self.first_use.provide(&mut self.session, what, Operation::Consume).await?;
        let listened_to = consumer::listened_to(&mut self.session, what, key.as_bytes()).await?;
        let given = options.token(Key::SubId);
        let chosen;
        let sub_id = if let Some(given) = given {
            self.consumer.check_unused(given)?;
            given
        } else {
            chosen = self.consumer.unused_id();
            chosen.as_bytes()
        };
        let is_live = options.sub_mode() == SubMode::Live;
        let durable = text(options, Key::Name)?;
        let prefix = prefix_of(destination, (sub_id, given.is_some()), is_live);
        let subscription = Arc::new(Subscription::new(what, sub_id, &prefix));
        let to = match (destination.kind, &durable) {
            (DestinationKind::Queue, _) => Subscribed::Queue(name),
            (_, _) if is_live => {
                let format = Arc::new(LiveFrames(Arc::clone(&subscription)));
                Subscribed::Live(name, key.as_bytes(), format)
            }
            (_, Some(durable)) => Subscribed::Durable(name, key.as_bytes(), durable),
            (_, None) => Subscribed::Topic(name, key.as_bytes()),
        };
        let (session, options_of) = (&mut self.session, subscribe_options(options));
        let priority =
            options.number(Key::Priority).map(|it| i32::try_from(it).unwrap_or(i32::MAX));
        let options_of = (options_of, priority.unwrap_or_default());
        let subscribed = self.consumer.subscribe(session, subscription, to, options_of).await;
        if let Err(refusal) = subscribed {
            return Err(consumer::refused(session, refusal, (destination.kind, listened_to)).await);
        }
        if given.is_none() {
            Line::ok(&mut self.replies, options.req()).token("sub_id", sub_id).end();
        } else {
            self.write_ok(options.req());
        }
        Ok(())
    }

    async fn get(
        &mut self,
        destination: &Destination<'_>,
        options: &Options<'_>,
    ) -> Result<(), Refused> {
        let mut buffer = Vec::new();
        let name = destination.name(&mut buffer)?;
        if destination.kind == DestinationKind::Queue {
            let queue = (DestinationKind::Queue, name);
            self.first_use.provide(&mut self.session, queue, Operation::Consume).await?;
        }
        let count_max = options.number(Key::Count).and_then(|count| u32::try_from(count).ok());
        let wanted = (count_max.unwrap_or(1), settling(options));
        let (mut word, mut prefix) = (Vec::new(), Vec::new());
        write_destination(&mut word, destination);
        reply::msg_prefix(&mut prefix, &word, None, options.req());
        let plain = |exchange: &[u8], key: &[u8]| exchange.is_empty() && key == name.as_bytes();
        let to = (&mut self.session, &mut self.replies);
        let got = consumer::get(to, (destination.kind, name), wanted, |out, message| {
            message::write_message(out, &prefix, message, plain);
        });
        let count = u64::from(got.await?);
        Line::ok(&mut self.replies, options.req()).number("count", count).end();
        Ok(())
    }
}

/// Returns the `fallback_delay` of a NACK.
fn fallback_delay(options: &Options<'_>) -> Result<Option<u64>, Refused> {
    let Some(ms) = options.number(Key::FallbackDelay) else { return Ok(None) };
    let has_delay = options.get(Key::DelayMs).or(options.get(Key::Snooze)).is_some();
    if has_delay || options.yes_no(Key::Requeue) == Some(false) {
        let sentence = "fallback_delay: cannot be combined with delay:, snooze: or requeue:no";
        return Err(Refused::bad_option(sentence));
    }
    Ok(Some(ms))
}

/// Writes a destination as it stood on its line.
fn write_destination(out: &mut Vec<u8>, destination: &Destination<'_>) {
    out.extend_from_slice(destination.kind.name().as_bytes());
    out.push(b':');
    out.extend_from_slice(destination.raw_name.raw());
}

/// What the messages of a subscription begin with. `is_given` says that the client chose its id.
fn prefix_of(
    destination: &Destination<'_>,
    (sub_id, is_given): (&[u8], bool),
    is_live: bool,
) -> Vec<u8> {
    let (mut word, mut prefix) = (Vec::new(), Vec::new());
    write_destination(&mut word, destination);
    if is_live {
        reply::live_prefix(&mut prefix, &word, is_given.then_some(sub_id));
    } else {
        reply::msg_prefix(&mut prefix, &word, Some(sub_id), None);
    }
    prefix
}

fn settling(options: &Options<'_>) -> Settling {
    match options.ack_mode() {
        AckMode::Auto => Settling::Auto,
        AckMode::Manual => Settling::Manual,
    }
}

fn subscribe_options(options: &Options<'_>) -> SubscribeOptions {
    let defaults = SubscribeOptions::default();
    let credit = options.number(Key::Credit).and_then(|credit| u32::try_from(credit).ok());
    SubscribeOptions {
        credit: credit.unwrap_or(defaults.credit),
        settling: settling(options),
        visibility_ms: options.number(Key::Visibility),
        credit_bytes: options.number(Key::CreditBytes),
    }
}

fn subject_of((selector, _): &(Selector, Verdict)) -> String {
    let (seq, lease) = match selector {
        Selector::One(handle) | Selector::UpTo(handle) => (handle.seq, Some(handle.lease.0)),
        Selector::Message(seq) => (*seq, None),
    };
    courant_wire::Handle { id: courant_wire::MessageId { shard: 0, seq }, lease }.to_string()
}
