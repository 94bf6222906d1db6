//! `basic.publish`. Consecutive messages of one channel in the same read form one batch.
//!
//! A complete message is borrowed from the read buffer. One that arrives in parts, possibly between
//! the frames of other channels, is collected in [`Arriving`](super::channel::Arriving).

use super::channel::Channel;
use super::declare::BUILT_IN;
use super::message::{PERSISTENT, PublishProperties, copies, returned_header};
use super::problem::{Problem, code};
use crate::publish::{self, Batch, Reports, Scratch, Single};
use crate::status::Status;
use courant::{
    ConfirmLevel, Confirms, Destination, DestinationId, Outbox, Outgoing, Properties, Published,
    REPLY_ADDRESS_PREFIX, Refusal, Selector, Session, Targets, Ticket, TransactionError, Verdict,
};
use courant_wire::amqp::method::{self, Publish, id};
use courant_wire::amqp::{Basic, FrameKind, frame};
use std::convert::Infallible;

/// The pseudo-queue for direct reply-to.
pub(super) const REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// The most messages in a batch.
pub(super) const BATCH_MAX: usize = 1024;

/// A message as it was received.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incoming<'a> {
    pub(super) publish: Publish<'a>,
    /// The payload of its header frame.
    pub(super) header: &'a [u8],
    pub(super) body: &'a [u8],
}

/// Messages of one channel. The echo of each is its routing key and its header frame's payload.
pub(super) type PublishBatch<'a, T = Receipt> = Batch<'a, T, PublishProperties<'a>>;

/// What the replies to a message depend on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receipt {
    is_mandatory: bool,
    has_default_exchange: bool,
}

impl<'a> Incoming<'a> {
    /// Restores a message from its report.
    fn of(session: &'a Session, report: &Single<'a, Receipt>) -> Self {
        let (Receipt { is_mandatory, has_default_exchange }, [key, header]) =
            (report.receipt, report.echo);
        let exchange = if has_default_exchange { "" } else { session.name_of(report.message.to) };
        let publish = Publish { exchange, key, is_mandatory, is_immediate: false };
        Self { publish, header, body: report.message.payload }
    }
}

/// What happens to a message that the broker did not accept.
enum Failure {
    /// It is unroutable.
    Unroutable,
    /// Its publisher receives a nack if the channel is in confirm mode.
    Nacked,
    /// The channel closes.
    ClosesChannel,
}

/// Returns true if an unroutable message is returned. A direct reply never is.
fn is_returned(publish: &Publish<'_>) -> bool {
    publish.is_mandatory
        && !(publish.exchange.is_empty()
            && publish.key.starts_with(REPLY_ADDRESS_PREFIX.as_bytes()))
}

fn failure_of(refusal: Refusal, publish: &Publish<'_>) -> Failure {
    match refusal {
        // A built-in exchange has no bindings until it is created.
        Refusal::NoSuchExchange if BUILT_IN.contains(&publish.exchange) => Failure::Unroutable,
        Refusal::NoSuchQueue | Refusal::BadName if publish.exchange.is_empty() => {
            Failure::Unroutable
        }
        refusal if Status::of(refusal).amqp == code::RESOURCE_ERROR => Failure::Nacked,
        Refusal::QueueFull | Refusal::MessageTooLargeForQueue | Refusal::BadDeliveryTime => {
            Failure::Nacked
        }
        _ => Failure::ClosesChannel,
    }
}

impl Channel {
    /// Adds a message to a batch, with what its replies need.
    pub(super) fn add<'a>(
        &mut self,
        message: Incoming<'a>,
        basic: &Basic<'a>,
        batch: &mut PublishBatch<'a>,
    ) -> Result<(), Problem> {
        self.add_message(message, basic, batch)?;
        let Publish { exchange, key, is_mandatory, .. } = message.publish;
        let receipt = Receipt { is_mandatory, has_default_exchange: exchange.is_empty() };
        batch.end_command(receipt, [key, message.header]);
        Ok(())
    }

    /// Translates a message for the broker. An error leaves the batch unchanged.
    #[inline]
    pub(super) fn add_message<'a, T: Copy>(
        &mut self,
        message: Incoming<'a>,
        basic: &Basic<'a>,
        batch: &mut PublishBatch<'a, T>,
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
            batch.describe_next(PublishProperties::read(*basic, message.header, address)?);
        }
        let (properties, payload) = (&Properties::NONE, message.body);
        batch.push(Outgoing { to, properties, payload, level, is_durable });
        Ok(())
    }

    /// Returns the queues that the exchange of a message chooses now, without publishing it.
    pub(super) fn find_targets<'a>(
        &mut self,
        message: Incoming<'a>,
        basic: &Basic<'a>,
    ) -> Result<Option<Targets>, Problem> {
        let (mut batch, mut scratch) = (PublishBatch::<()>::default(), Scratch::default());
        self.add_message(message, basic, &mut batch)?;
        let [message] = batch.messages(&self.session, &mut scratch) else { return Ok(None) };
        let targets = self.targets_of(message.to, message.properties);
        self.publisher.evict_destinations(&mut self.session);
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
            Err(Refusal::NoSuchExchange) if BUILT_IN.contains(&session.name_of(to)) => Ok(None),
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
                Err(Problem::precondition(text))
            }
            _ => Ok(None),
        }
    }

    /// Returns the ID of a destination.
    fn destination(&mut self, exchange: &str, key: &[u8]) -> DestinationId {
        let Ok(id) = self.publisher.destination(0, exchange.as_bytes(), key, || {
            Ok::<_, Infallible>(self.session.destination(match exchange {
                "" => Destination::Queue(std::str::from_utf8(key).unwrap_or_default()),
                exchange => Destination::Exchange(exchange, key),
            }))
        });
        id
    }

    /// Publishes a batch, or else the blocked messages, and adds the replies. An error closes the
    /// channel.
    pub(super) fn publish(&mut self, batch: Option<&mut PublishBatch<'_>>) -> Result<(), Problem> {
        let Self { session, publisher, confirmed, replies, reply_consumer, .. } = self;
        let (channel, frame_max) = (self.number, self.frame_max);
        session.set_confirms(confirmed.map_or(Confirms::Ignored, |_| Confirms::Awaited));
        let reply = |session: &Session, reports: Reports<'_, Receipt>| {
            let mut answers =
                Answers::new(session, channel, frame_max, reply_consumer.as_ref(), replies);
            let mut reports = reports.singles().enumerate();
            let added =
                reports.try_for_each(|(index, it)| answers.add(session, index, &it, confirmed));
            answers.send();
            added
        };
        let done = publisher.submit(session, batch, reply);
        session.outbox().flush_news();
        done
    }

    /// Publishes a batch and applies acks together. Unroutable messages are left out, and are
    /// returned if they are mandatory. `received` has the messages of the batch.
    pub(super) async fn publish_together(
        &mut self,
        mut batch: PublishBatch<'_, ()>,
        mut received: Vec<Incoming<'_>>,
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), Problem> {
        loop {
            let mut scratch = Scratch::default();
            let messages = batch.messages(&self.session, &mut scratch);
            let committed = self.session.start_split_commit(messages, verdicts).await;
            let Err(TransactionError { place, refusal }) = committed else {
                let mut each = messages.iter().zip(publish::final_outcomes(&self.session));
                received.retain(|message| match each.next() {
                    Some((it, Err(refusal))) if !is_returned(&message.publish) => {
                        self.session.drop_rejected(it.to, *refusal);
                        false
                    }
                    Some((_, Ok(published))) => published.is_unroutable,
                    missing => missing.is_some(),
                });
                break;
            };
            if refusal == Refusal::CrossShard {
                let text = "the transaction would span several shards; upgrade all nodes first";
                return Err(Problem::precondition(text));
            }
            let Some(&Outgoing { to, .. }) = messages.get(place) else {
                return Err(Problem::about(refusal, ""));
            };
            let message = received.remove(place);
            if !matches!(failure_of(refusal, &message.publish), Failure::Unroutable) {
                return Err(self.session.rejection(to, refusal).into());
            }
            if !is_returned(&message.publish) {
                self.session.drop_rejected(to, refusal);
            }
            self.return_unroutable(&[message]);
            batch.remove(place);
        }
        self.return_unroutable(&received);
        self.publisher.evict_destinations(&mut self.session);
        Ok(())
    }

    /// Returns those of the unroutable messages of a transaction that are mandatory.
    fn return_unroutable(&mut self, messages: &[Incoming<'_>]) {
        let (consumer, out) = (self.reply_consumer.as_ref(), &mut self.replies);
        let mut answers = Answers::new(&self.session, self.number, self.frame_max, consumer, out);
        for message in messages.iter().filter(|message| is_returned(&message.publish)) {
            answers.returned(message);
        }
        answers.send();
    }
}

/// Collects replies for the outbox. They are sent in order, so one `basic.ack` with the multiple
/// flag can confirm a run of messages.
struct Answers<'o> {
    outbox: &'o Outbox,
    channel: u16,
    frame_max: usize,
    /// The address of the channel's direct reply-to consumer.
    reply_address: Option<&'o str>,
    out: &'o mut Vec<u8>,
    /// The first and last numbers of a run of accepted messages that are not confirmed yet.
    acked: Option<(u64, u64)>,
    /// The commit that has to complete before `out` is sent.
    after: Option<(Ticket, ConfirmLevel)>,
}

impl<'o> Answers<'o> {
    fn new(
        session: &'o Session,
        channel: u16,
        frame_max: usize,
        reply_consumer: Option<&'o (String, String)>,
        out: &'o mut Vec<u8>,
    ) -> Self {
        let (outbox, reply_address) = (session.outbox(), reply_consumer.map(|it| &*it.0));
        Self { outbox, channel, frame_max, reply_address, out, acked: None, after: None }
    }

    /// Adds the confirm and the return of the message with this index in its batch. `confirmed` is
    /// [`Channel::confirmed`].
    #[inline]
    fn add(
        &mut self,
        session: &Session,
        index: usize,
        report: &Single<'_, Receipt>,
        confirmed: &mut Option<u64>,
    ) -> Result<(), Problem> {
        let (to, incoming) = (report.message.to, || Incoming::of(session, report));
        let failure = match *report.outcome {
            Ok(Published { is_unroutable: true, .. }) => Some(Failure::Unroutable),
            Ok(_) => session.is_partial(index).then_some(Failure::Nacked),
            Err(refusal) => {
                let failure = failure_of(refusal, &incoming().publish);
                let is_told = match failure {
                    Failure::ClosesChannel => return Err(session.rejection(to, refusal).into()),
                    Failure::Unroutable => is_returned(&incoming().publish),
                    Failure::Nacked => confirmed.is_some(),
                };
                if !is_told {
                    session.drop_rejected(to, refusal);
                }
                Some(failure)
            }
        };
        self.wait_for(report.outcome.as_ref().ok().and_then(|it| Some((it.after?, it.level))));
        if matches!(failure, Some(Failure::Unroutable)) && is_returned(&incoming().publish) {
            self.returned(&incoming());
        }
        if let Some(tag) = confirmed {
            *tag += 1;
            if matches!(failure, Some(Failure::Nacked)) {
                self.nacked(*tag);
            } else {
                self.acked(*tag);
            }
        }
        Ok(())
    }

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
    fn returned(&mut self, message: &Incoming<'_>) {
        self.end_acked();
        let Incoming { publish: Publish { exchange, key, .. }, header, body } = *message;
        method::write(self.out, self.channel, id::RETURN, |arguments| {
            let arguments = arguments.u16(code::NO_ROUTE).short(b"NO_ROUTE");
            arguments.short(exchange.as_bytes()).short(key)
        });
        let translated = returned_header(header, self.reply_address);
        let put =
            |out: &mut Vec<u8>| out.extend_from_slice(translated.as_deref().unwrap_or(header));
        frame::write(self.out, FrameKind::Header, self.channel, put);
        frame::write_body(self.out, self.channel, body, self.frame_max);
    }

    fn send(&mut self) {
        self.end_acked();
        self.outbox.reply(self.out, self.after);
        self.out.clear();
        self.after = None;
    }
}
