//! `basic.publish`. Consecutive messages of one channel in the same read form one batch.
//!
//! A complete message is borrowed from the read buffer. One that arrives in parts, possibly between
//! the frames of other channels, is collected in [`Arriving`](super::channel::Arriving).

use super::channel::Channel;
use super::declare::BUILT_IN;
use super::message::{PERSISTENT, PublishProperties, copies, returned_header};
use super::problem::{Problem, code, code_of};
use crate::net::connection::Batch;
use crate::publish;
use courant::{
    ConfirmLevel, Destination, DestinationId, Outbox, Outgoing, Properties, Published,
    REPLY_ADDRESS_PREFIX, Refusal, Selector, Session, Targets, Ticket, TransactionError, Verdict,
};
use courant_wire::amqp::method::{self, Publish, id};
use courant_wire::amqp::{Basic, FrameKind, frame};

/// The pseudo-queue for direct reply-to.
pub(super) const REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// The most messages in a batch.
const BATCH_MAX: usize = 1024;

/// A message as it was received.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incoming<'a> {
    /// The offset in the input from which it can be read again.
    pub(super) start: usize,
    pub(super) publish: Publish<'a>,
    /// The payload of its header frame.
    pub(super) header: &'a [u8],
    pub(super) body: &'a [u8],
}

/// Messages that are published together.
#[derive(Debug, Default)]
pub(super) struct PublishBatch<'a> {
    pub(super) channel: u16,
    messages: Batch<(Incoming<'a>, Outgoing<'a>)>,
    /// The properties of the messages that have any, each with its index in the batch.
    said: Vec<(usize, PublishProperties<'a>)>,
}

impl PublishBatch<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.len() >= BATCH_MAX
    }

    pub(super) fn destination_mut(&mut self, at: usize) -> Option<&mut DestinationId> {
        self.messages.get_mut(at).map(|(_, outgoing)| &mut outgoing.to)
    }

    fn remove(&mut self, at: usize) {
        self.messages.remove(at);
        self.said.retain(|(place, _)| *place != at);
        for (place, _) in self.said.iter_mut().filter(|(place, _)| *place > at) {
            *place -= 1;
        }
    }

    fn clear(&mut self) {
        self.messages.clear();
        self.said.clear();
    }
}

/// What happens to a message that the broker did not accept.
enum Untaken {
    /// It is unroutable.
    Unroutable,
    /// It is retried once there may be capacity.
    Waits,
    /// Its publisher receives a nack if the channel is in confirm mode.
    Nacked,
    /// The channel closes.
    Wrong,
}

/// Returns true if an unroutable message is returned. A direct reply never is.
fn is_returned(publish: &Publish<'_>) -> bool {
    publish.is_mandatory
        && !(publish.exchange.is_empty()
            && publish.key.starts_with(REPLY_ADDRESS_PREFIX.as_bytes()))
}

/// Returns true for a built-in exchange that its shard may not have created yet. It has no bindings
/// in that case.
fn is_created_on_use(session: &Session, exchange: &str) -> bool {
    session.is_sharded() && BUILT_IN.contains(&exchange)
}

fn untaken(session: &Session, refusal: Refusal, publish: &Publish<'_>) -> Untaken {
    match refusal {
        Refusal::NoSuchExchange if is_created_on_use(session, publish.exchange) => {
            Untaken::Unroutable
        }
        Refusal::NoSuchQueue | Refusal::BadName if publish.exchange.is_empty() => {
            Untaken::Unroutable
        }
        Refusal::MemoryAlarm | Refusal::MemoryFull | Refusal::DiskFull => Untaken::Waits,
        refusal if code_of(refusal).0 == code::RESOURCE_ERROR => Untaken::Nacked,
        Refusal::QueueFull | Refusal::MessageTooLargeForQueue | Refusal::BadDeliveryTime => {
            Untaken::Nacked
        }
        _ => Untaken::Wrong,
    }
}

impl Channel {
    /// Adds a message to a batch.
    pub(super) fn add<'a>(
        &mut self,
        message: Incoming<'a>,
        basic: &Basic<'a>,
        batch: &mut PublishBatch<'a>,
    ) -> Result<(), Problem> {
        let Publish { exchange, key, .. } = message.publish;
        let copies = copies(basic)?;
        let to = if copies.is_empty() {
            self.destination(exchange, key)
        } else {
            self.session.destination_with_keys(exchange, &[&[key], &copies[..]].concat())
        };
        let is_durable = basic.delivery_mode == Some(PERSISTENT);
        let wants_disk = is_durable && self.confirmed.is_some();
        let level = if wants_disk { ConfirmLevel::Committed } else { ConfirmLevel::Memory };
        let delivery_mode = basic.delivery_mode.filter(|_| is_durable);
        if *basic != (Basic { delivery_mode, ..Basic::default() }) {
            // A missing exchange is reported first.
            let address = self
                .reply_address(basic)
                .or_else(|problem| self.targets_of(to, &Properties::NONE).and(Err(problem)))?;
            let said =
                PublishProperties::read((*basic, message.header), address, self.session.now_ms())?;
            batch.said.push((batch.messages.len(), said));
        }
        let (properties, payload) = (&Properties::NONE, message.body);
        let outgoing = Outgoing { to, properties, payload, level, is_durable };
        batch.messages.push((message, outgoing));
        Ok(())
    }

    /// Returns the queues that the exchange of a message chooses now, without publishing it.
    pub(super) fn find_targets<'a>(
        &mut self,
        message: Incoming<'a>,
        basic: &Basic<'a>,
    ) -> Result<Option<Targets>, Problem> {
        let (mut batch, mut headers) = (PublishBatch::default(), Vec::new());
        self.add(message, basic, &mut batch)?;
        let Some(&mut to) = batch.destination_mut(0) else { return Ok(None) };
        let described = batch.said.first().map(|(_, it)| it);
        let targets = self.targets_of(to, &publish::properties_in(described, &mut headers));
        if self.session.forget_destinations() {
            self.last_destination = None;
        }
        targets
    }

    /// Fails for a missing or internal exchange. Other errors are left to the publish itself.
    fn targets_of(
        &self,
        to: DestinationId,
        properties: &Properties<'_>,
    ) -> Result<Option<Targets>, Problem> {
        let session = &self.session;
        match session.find_targets(to, properties) {
            Err(Refusal::NoSuchExchange) if is_created_on_use(session, session.name_of(to)) => {
                Ok(None)
            }
            Err(refusal @ (Refusal::NoSuchExchange | Refusal::ExchangeInternal)) => {
                Err(self.session.rejection(to, refusal).into())
            }
            found => Ok(found.ok()),
        }
    }

    /// Returns the address that replaces `reply_to` in a request for a direct reply.
    fn reply_address(&self, basic: &Basic<'_>) -> Result<Option<&str>, Problem> {
        match (basic.reply_to, &self.reply_consumer) {
            (Some(REPLY_TO), Some((address, _))) => Ok(Some(address)),
            (Some(REPLY_TO), None) => {
                let text =
                    format!("fast reply consumer does not exist: consume from {REPLY_TO} first");
                Err(Problem::channel(code::PRECONDITION_FAILED, text))
            }
            _ => Ok(None),
        }
    }

    /// Returns the ID of a destination. The most recent one is cached.
    fn destination(&mut self, exchange: &str, key: &[u8]) -> DestinationId {
        if let Some((last, last_key, id)) = &self.last_destination
            && **last == *exchange
            && **last_key == *key
        {
            return *id;
        }
        let id = self.session.destination(match exchange {
            "" => Destination::Queue(std::str::from_utf8(key).unwrap_or_default()),
            exchange => Destination::Exchange(exchange, key),
        });
        self.last_destination = Some((exchange.into(), key.into(), id));
        id
    }

    /// Publishes a batch and adds the replies. Under backpressure, the inner error is the offset of
    /// the first message that has to be read again. The outer error closes the channel.
    pub(super) fn publish(
        &mut self,
        batch: &mut PublishBatch<'_>,
    ) -> Result<Result<(), usize>, Problem> {
        if batch.is_empty() {
            return Ok(Ok(()));
        }
        let messages = batch.messages.iter().map(|(_, outgoing)| *outgoing);
        publish::publish(&mut self.session, messages, &batch.said, false);
        let done = self.answer(batch);
        self.session.outbox().flush_news();
        if let Ok(Ok(())) = done {
            batch.clear();
        }
        // Messages that have to wait are decoded again.
        if self.session.forget_destinations() {
            self.last_destination = None;
        }
        done
    }

    /// Publishes a batch and applies acks atomically. Unroutable messages are left out, and are
    /// returned if they are mandatory.
    pub(super) async fn publish_together(
        &mut self,
        batch: &mut PublishBatch<'_>,
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), Problem> {
        loop {
            let messages = batch.messages.iter().map(|(_, outgoing)| *outgoing);
            let committed =
                publish::commit(&mut self.session, messages, &batch.said, verdicts).await;
            let Err(TransactionError { place, refusal }) = committed else { break };
            if refusal == Refusal::CrossShard {
                return Err(Problem::about(refusal, "the transaction"));
            }
            let Some((message, outgoing)) = batch.messages.get(place) else {
                return Err(Problem::about(refusal, ""));
            };
            if !matches!(untaken(&self.session, refusal, &message.publish), Untaken::Unroutable) {
                return Err(self.session.rejection(outgoing.to, refusal).into());
            }
            if !is_returned(&message.publish) {
                self.session.drop_rejected(outgoing.to, refusal);
            }
            let (outbox, channel, out) = (self.session.outbox(), self.number, &mut self.replies);
            let reply_address = self.reply_consumer.as_ref().map(|(address, _)| &**address);
            let mut answers = Answers { outbox, channel, out, acked: None, after: None };
            if is_returned(&message.publish) {
                answers.returned(message, reply_address, self.frame_max);
            }
            answers.send();
            batch.remove(place);
        }
        let (outbox, channel, out) = (self.session.outbox(), self.number, &mut self.replies);
        let reply_address = self.reply_consumer.as_ref().map(|(address, _)| &**address);
        let mut answers = Answers { outbox, channel, out, acked: None, after: None };
        for ((message, _), outcome) in batch.messages.iter().zip(self.session.outcomes()) {
            let is_unroutable = outcome.is_ok_and(|published| published.is_unroutable);
            if is_unroutable && is_returned(&message.publish) {
                answers.returned(message, reply_address, self.frame_max);
            }
        }
        answers.send();
        if self.session.forget_destinations() {
            self.last_destination = None;
        }
        Ok(())
    }

    /// Adds the confirms and returns for the messages of a batch.
    fn answer(&mut self, batch: &PublishBatch<'_>) -> Result<Result<(), usize>, Problem> {
        let (outcomes, outbox) = (self.session.outcomes(), self.session.outbox());
        let (channel, out) = (self.number, &mut self.replies);
        let reply_address = self.reply_consumer.as_ref().map(|(address, _)| &**address);
        let mut answers = Answers { outbox, channel, out, acked: None, after: None };
        for (index, (message, outgoing)) in batch.messages.iter().enumerate() {
            let Some(outcome) = outcomes.get(index) else {
                answers.send();
                return Ok(Err(message.start));
            };
            let untaken = match outcome {
                Ok(Published { is_unroutable: true, .. }) => Some(Untaken::Unroutable),
                Ok(_) if self.session.is_partial(index) => Some(Untaken::Nacked),
                Ok(_) => None,
                Err(refusal) => Some(untaken(&self.session, *refusal, &message.publish)),
            };
            // Retrying would reorder the messages if later ones were accepted.
            let is_last = || outcomes[index..].iter().all(Result::is_err);
            if matches!(untaken, Some(Untaken::Waits)) && is_last() {
                answers.send();
                return Ok(Err(message.start));
            }
            if let (Some(Untaken::Wrong), Err(refusal)) = (&untaken, outcome) {
                answers.send();
                return Err(self.session.rejection(outgoing.to, *refusal).into());
            }
            if let Err(refusal) = outcome {
                let is_told = if matches!(untaken, Some(Untaken::Unroutable)) {
                    is_returned(&message.publish)
                } else {
                    self.confirmed.is_some()
                };
                if !is_told {
                    self.session.drop_rejected(outgoing.to, *refusal);
                }
            }
            let tag = self.confirmed.as_mut().map(|count| {
                *count += 1;
                *count
            });
            let after = outcome.as_ref().ok().and_then(|it| Some((it.after?, it.level)));
            answers.wait_for(after);
            match untaken {
                Some(Untaken::Unroutable) if is_returned(&message.publish) => {
                    answers.returned(message, reply_address, self.frame_max);
                }
                Some(Untaken::Waits | Untaken::Nacked) => {
                    if let Some(tag) = tag {
                        answers.nacked(tag);
                    }
                    continue;
                }
                _ => {}
            }
            if let Some(tag) = tag {
                answers.acked(tag);
            }
        }
        answers.send();
        Ok(Ok(()))
    }
}

/// Collects replies for the outbox. They are sent in order, so one `basic.ack` with the multiple
/// flag can confirm a run of messages.
struct Answers<'o> {
    outbox: &'o Outbox,
    channel: u16,
    out: &'o mut Vec<u8>,
    /// The first and last numbers of a run of accepted messages that are not confirmed yet.
    acked: Option<(u64, u64)>,
    /// The commit that has to complete before `out` is sent.
    after: Option<(Ticket, ConfirmLevel)>,
}

impl Answers<'_> {
    fn wait_for(&mut self, after: Option<(Ticket, ConfirmLevel)>) {
        if after != self.after {
            self.send();
            self.after = after;
        }
    }

    fn acked(&mut self, tag: u64) {
        let first = self.acked.map_or(tag, |(first, _)| first);
        self.acked = Some((first, tag));
    }

    fn end_acked(&mut self) {
        if let Some((first, last)) = self.acked.take() {
            method::write(self.out, self.channel, id::ACK, |arguments| {
                arguments.u64(last).u8((last > first).into())
            });
        }
    }

    fn nacked(&mut self, tag: u64) {
        self.end_acked();
        method::write(self.out, self.channel, id::NACK, |arguments| arguments.u64(tag).u8(0));
    }

    /// Writes `basic.return` for an unroutable message.
    fn returned(&mut self, message: &Incoming<'_>, reply_address: Option<&str>, frame_max: usize) {
        self.end_acked();
        let Incoming { publish: Publish { exchange, key, .. }, header, body, .. } = *message;
        method::write(self.out, self.channel, id::RETURN, |arguments| {
            let arguments = arguments.u16(code::NO_ROUTE).short(b"NO_ROUTE");
            arguments.short(exchange.as_bytes()).short(key)
        });
        let translated = returned_header(header, reply_address);
        let put =
            |out: &mut Vec<u8>| out.extend_from_slice(translated.as_deref().unwrap_or(header));
        frame::write(self.out, FrameKind::Header, self.channel, put);
        frame::write_body(self.out, self.channel, body, frame_max);
    }

    fn send(&mut self) {
        self.end_acked();
        self.outbox.reply(self.out, self.after);
        self.out.clear();
        self.after = None;
    }
}
