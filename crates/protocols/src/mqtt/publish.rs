//! Handles PUBLISH packets from clients. Consecutive packets of one read form a batch.

use super::handler::{Handler, Step};
use super::message::PublishProperties;
use super::problem::{Problem, reason_of};
use super::retained;
use super::topic::{self, QUEUE};
use crate::net::backpressure::Wait;
use crate::net::connection::Batch;
use crate::publish;
use courant::Session;
use courant::mode::PartialDelivery;
use courant::{
    ConfirmLevel, Destination, DestinationId, Outgoing, Properties, Published, Refusal, Retry,
    Ticket,
};
use courant_wire::mqtt::property::id;
use courant_wire::mqtt::{PacketKind, Publish, Version, WireError, reason, reply};
use smallvec::SmallVec;
use std::sync::Arc;

/// Messages of a batch.
const BATCH_MAX: usize = 1024;
/// Topics that a client may give numbers to.
pub(super) const ALIAS_MAX: u16 = 64;
/// The size of the largest payload.
const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// A message as it came.
#[derive(Debug, Clone, Copy)]
struct Incoming {
    /// Where it begins.
    start: usize,
    qos: u8,
    id: u16,
}

/// Messages that go to the broker together.
#[derive(Debug, Default)]
pub(super) struct PublishBatch<'a> {
    messages: Batch<(Incoming, Outgoing<'a>)>,
    /// Places of messages with properties, and those.
    said: Vec<(usize, PublishProperties<'a>)>,
    /// What has to be on disk besides before they are answered.
    after: Option<Ticket>,
    /// Whether a message has an alias in place of its topic.
    uses_alias: bool,
    /// Whether other shards have already routed its only message.
    is_routed_elsewhere: bool,
}

impl PublishBatch<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns true if a message may go with the others. Live subscribers get theirs behind those
    /// of queues: where both are in a batch they would come in another order.
    pub(super) fn takes(&self, qos: u8) -> bool {
        let is_same = |(last, _): &(Incoming, _)| (last.qos == 0) == (qos == 0);
        self.messages.len() < BATCH_MAX && self.messages.last().is_none_or(is_same)
    }
}

/// There is no room: the message that begins there has to be read again.
pub(super) type NoRoomAt = usize;
/// The result of publishing a single message.
pub(super) type Attempt = Result<Result<(), Wait>, Problem>;

impl Handler {
    /// The topic of a message, which may be known by a number.
    fn topic_of(&mut self, publish: &Publish<'_>) -> Result<Option<Arc<str>>, Problem> {
        if publish.properties.bytes().is_empty() {
            return Ok(None);
        }
        let Some(alias) = publish.properties.number(id::TOPIC_ALIAS) else { return Ok(None) };
        let place = usize::try_from(alias).unwrap_or(usize::MAX).wrapping_sub(1);
        if place >= ALIAS_MAX.into() {
            let text = "a topic alias must be from 1 to 64";
            return Err(WireError { reason: reason::ALIAS, text }.into());
        }
        if self.aliases.len() <= place {
            self.aliases.resize(place + 1, None);
        }
        if !publish.topic.is_empty() {
            self.aliases[place] = Some(publish.topic.into());
        }
        let known = self.aliases[place].clone();
        let text = "the topic alias has not been set on this connection; send its topic first";
        known.map(Some).ok_or_else(|| WireError { reason: reason::PROTOCOL, text }.into())
    }

    /// Adds a message to a batch.
    fn add<'a>(
        &mut self,
        (start, publish): (usize, Publish<'a>),
        topic: &str,
        batch: &mut PublishBatch<'a>,
    ) {
        let Publish { qos, id, payload, .. } = publish;
        let to = self.destination(topic, qos);
        if qos == 2 {
            self.unreleased.insert(id, SmallVec::new());
        }
        if let Some(said) = PublishProperties::read(&publish, (0, ""), self.session.now_ms()) {
            batch.said.push((batch.messages.len(), said));
        }
        let (level, is_durable) =
            if qos > 0 { (ConfirmLevel::Committed, true) } else { (ConfirmLevel::Memory, false) };
        let properties = &Properties::NONE;
        let outgoing = Outgoing { to, properties, payload, level, is_durable };
        batch.messages.push((Incoming { start, qos, id }, outgoing));
    }

    /// The number of a destination: that of the last one if it is the same.
    pub(super) fn destination(&mut self, topic: &str, qos: u8) -> DestinationId {
        let is_remembered = qos == 2 && self.state.is_persistent();
        if let Some((last, was_remembered, id)) = &self.last_topic
            && is_remembered == *was_remembered
            && **last == *topic
        {
            return *id;
        }
        let mut key = Vec::new();
        let id = match topic::destination(topic, &mut key) {
            Destination::Exchange(exchange, key) if is_remembered => {
                self.session.destination_and_queue((exchange, key), self.state.state_queue())
            }
            to => self.session.destination(to),
        };
        self.last_topic = Some((topic.into(), is_remembered, id));
        id
    }

    /// Publishes a batch and adds the answers. The inner error says where the first message begins
    /// that found no room.
    pub(super) fn publish(
        &mut self,
        batch: &mut PublishBatch<'_>,
    ) -> Result<Result<(), NoRoomAt>, Problem> {
        if batch.is_empty() {
            return Ok(Ok(()));
        }
        let batch = std::mem::take(batch);
        let messages = batch.messages.iter().map(|(_, outgoing)| *outgoing);
        let wants_ids = self.state.is_persistent();
        let publish = |it: &mut Session| publish::publish(it, messages, &batch.said, wants_ids);
        // A batch has either only `QoS` 0 messages or none.
        let qos = batch.messages.first().map_or(0, |(first, _)| first.qos);
        self.set_guarantee(qos);
        if qos == 0 {
            let destinations = batch.messages.iter().map(|(_, outgoing)| outgoing.to);
            self.session.without_offline_sessions(&destinations, publish);
        } else {
            publish(&mut self.session);
        }
        self.finish(&batch)
    }

    /// Makes an ack mean that every queue has the message. MQTT 3 has to ack a message that is too
    /// large for a queue, so the other queues still get that one.
    fn set_guarantee(&mut self, qos: u8) {
        self.session.publish_mode_mut().partial_delivery = match (qos, self.agreed.version) {
            (0, _) => PartialDelivery::IfTooLargeOrFull,
            (_, Version::V5) => PartialDelivery::NeverAndResent,
            _ => PartialDelivery::IfTooLarge,
        };
    }

    /// Sends the replies to a batch that has been published.
    fn finish(&mut self, batch: &PublishBatch<'_>) -> Result<Result<(), NoRoomAt>, Problem> {
        let done = self.answer(batch);
        self.session.outbox().flush_news();
        if self.session.forget_destinations() {
            self.last_topic = None;
        }
        done
    }

    /// Adds what became of the messages.
    fn answer(&mut self, batch: &PublishBatch<'_>) -> Result<Result<(), NoRoomAt>, Problem> {
        let Self { session, unreleased: sent, has_rejected, replies, agreed, .. } = self;
        let (version, outcomes, outbox) = (agreed.version, session.outcomes(), session.outbox());
        let mut last = None;
        for (index, (message, outgoing)) in batch.messages.iter().enumerate() {
            let (outcome, left) = (outcomes.get(index), &batch.messages[index..]);
            // Where others behind it were taken, it would overtake them.
            let is_last = || outcomes[index..].iter().all(Result::is_err);
            let waits = match outcome {
                None => true,
                Some(Err(refusal)) => may_pass(*refusal) && is_last(),
                Some(Ok(_)) => false,
            };
            if waits {
                for (message, _) in left {
                    sent.remove(&message.id);
                }
                outbox.reply(replies, last);
                replies.clear();
                return Ok(Err(message.start));
            }
            let Some(outcome) = outcome else { break };
            let reason = match reason_for(session, version, (message.qos, outgoing.to), outcome) {
                Ok(reason::NO_SUBSCRIBERS) if batch.is_routed_elsewhere => reason::SUCCESS,
                Ok(reason) => reason,
                Err(problem) => {
                    // The earlier messages were accepted, so the client must not send them again.
                    outbox.reply(replies, last);
                    replies.clear();
                    return Err(problem);
                }
            };
            let kind = match message.qos {
                0 => continue,
                1 => PacketKind::PubAck,
                _ if reason < reason::UNSPECIFIED => {
                    sent.insert(
                        message.id,
                        outcome.ok().and_then(|it| it.id).into_iter().collect(),
                    );
                    PacketKind::PubRec
                }
                _ => {
                    sent.remove(&message.id);
                    *has_rejected = true;
                    PacketKind::PubRec
                }
            };
            let after = outcome.ok().and_then(|it| Some((it.after?, it.level)));
            let after = batch.after.map(|ticket| (ticket, ConfirmLevel::Committed)).or(after);
            if after != last {
                outbox.reply(replies, last);
                replies.clear();
                last = after;
            }
            let error = outcome.err().filter(|_| reason >= reason::UNSPECIFIED);
            let text = error.map(|refusal| session.rejection(outgoing.to, refusal).sentence);
            if !text.is_some_and(|it| agreed.explain(replies, (kind, message.id), &[reason], &it)) {
                reply::answer(replies, version, (kind, message.id), reason);
            }
        }
        outbox.reply(replies, last);
        replies.clear();
        Ok(Ok(()))
    }

    /// Adds a PUBLISH to a batch, unless it needs [`Self::run_publish`].
    pub(super) fn take_publish<'a>(
        &mut self,
        (at, publish): (usize, Publish<'a>),
        batch: &mut PublishBatch<'a>,
    ) -> Result<Result<Step, NoRoomAt>, Problem> {
        if publish.payload.len() > PAYLOAD_BYTES_MAX {
            return Err(Refusal::MessageTooLarge.into());
        }
        if publish.is_retained
            || self.keeps_copy(&publish) && self.session.is_sharded()
            || publish.qos == 2
                && (self.unreleased.contains_key(&publish.id) || self.expires(&publish))
        {
            return Ok(Ok(Step::Wait));
        }
        // The batch may be read again, and its aliases must then have the same topics.
        if batch.uses_alias
            && !publish.topic.is_empty()
            && publish.properties.has(id::TOPIC_ALIAS)
            && let Err(start) = self.publish(batch)?
        {
            return Ok(Err(start));
        }
        let alias = self.topic_of(&publish)?;
        let topic = alias.as_deref().unwrap_or(publish.topic);
        if topic::is_reserved(topic) {
            return Ok(Ok(Step::Wait));
        }
        if !batch.takes(publish.qos)
            && let Err(start) = self.publish(batch)?
        {
            return Ok(Err(start));
        }
        batch.uses_alias |= publish.topic.is_empty();
        self.add((at, publish), topic, batch);
        Ok(Ok(Step::Done))
    }

    /// Returns true if the stored copy of a `QoS` 2 message could expire before its PUBREL.
    fn expires(&self, publish: &Publish<'_>) -> bool {
        self.state.is_persistent() && publish.properties.has(id::MESSAGE_EXPIRY)
    }

    /// Handles a PUBLISH that cannot be part of a batch. After a wait, it must be called
    /// again with the same packet.
    pub(super) async fn run_publish(&mut self, publish: Publish<'_>) -> Attempt {
        let alias = self.topic_of(&publish)?;
        let topic = alias.as_deref().unwrap_or(publish.topic);
        if publish.qos == 2 && self.unreleased.contains_key(&publish.id) {
            self.answer_with(PacketKind::PubRec, publish.id);
            return Ok(Ok(()));
        }
        if topic::is_reserved(topic) {
            self.deny(&publish, topic);
            return Ok(Ok(()));
        }
        self.set_guarantee(publish.qos);
        // A message for a queue is not retained, and the session keeps no copy of it.
        let is_stored =
            (publish.is_retained || self.keeps_copy(&publish)) && !topic.starts_with(QUEUE);
        let published = if is_stored && self.session.is_sharded() {
            Box::pin(self.publish_local_last(publish, topic)).await?
        } else {
            self.publish_one(publish, topic, false).await?
        };
        if publish.qos == 2 && self.expires(&publish) && self.unreleased.contains_key(&publish.id) {
            match self.state.note_unreleased(&mut self.session, publish.id).await {
                Err(Refusal::DiskFull) => {}
                record => self.unreleased.entry(publish.id).or_default().push(record?),
            }
        }
        Ok(published)
    }

    /// Denies a message for a reserved topic. MQTT 3 acks it, as it does for any other denial.
    fn deny(&mut self, publish: &Publish<'_>, topic: &str) {
        self.session.reporter().denied(courant::Operation::Publish, topic);
        if publish.qos > 0 {
            let kind = if publish.qos == 1 { PacketKind::PubAck } else { PacketKind::PubRec };
            self.has_rejected |= publish.qos == 2;
            let Problem { reason, text, .. } = Problem::about(Refusal::ReservedName, topic);
            if !self.agreed.explain(&mut self.replies, (kind, publish.id), &[reason], &text) {
                reply::answer(&mut self.replies, self.agreed.version, (kind, publish.id), reason);
            }
            self.reply();
        }
    }

    /// Publishes one message, and retains it if it has that flag.
    pub(super) async fn publish_one(
        &mut self,
        publish: Publish<'_>,
        topic: &str,
        is_routed_elsewhere: bool,
    ) -> Attempt {
        let mut batch = PublishBatch { is_routed_elsewhere, ..PublishBatch::default() };
        self.add((0, publish), topic, &mut batch);
        let done = match batch.messages.first() {
            // Queues have no retained message.
            Some((_, outgoing)) if publish.is_retained && !topic.starts_with(QUEUE) => {
                let publish = Publish { topic, ..publish };
                let session = &mut self.session;
                match retained::publish(&self.door, session, outgoing.to, &publish).await {
                    Ok(()) => {}
                    Err(Refusal::DiskFull) => {
                        // The next attempt must not count as a duplicate.
                        if publish.qos == 2 {
                            self.unreleased.remove(&publish.id);
                        }
                        return Ok(Err(Wait::Pause));
                    }
                    Err(refusal @ Refusal::QueueFull) => {
                        self.session.reporter().dropped("retained-limit", topic, 1);
                        return Err(Problem { text: RETAINED_FULL.to_owned(), ..refusal.into() });
                    }
                    Err(refusal) => return Err(Problem::about(refusal, topic)),
                }
                if publish.qos > 0 {
                    batch.after = Some(self.session.settles_logged().await?);
                }
                self.finish(&batch)?
            }
            _ => self.publish(&mut batch)?,
        };
        Ok(done.map_err(|_| Wait::Room))
    }
}

/// The error text for a message that would exceed the limit on retained messages.
const RETAINED_FULL: &str =
    "the size limit for retained messages has been reached; delete some of them first";

/// Returns true if a message with this error is retried once there may be capacity.
pub(super) fn may_pass(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::MemoryAlarm | Refusal::MemoryFull | Refusal::DiskFull)
}

/// Returns the reason code for a publish, and reports a message that is dropped without a word.
///
/// MQTT 3 has no reply for an error. If a retry can succeed, the connection is closed, so that the
/// client sends the message again. Otherwise it gets an ack, or it would send the message forever.
pub(super) fn reason_for(
    session: &Session,
    version: Version,
    (qos, to): (u8, DestinationId),
    outcome: &Result<Published, Refusal>,
) -> Result<u8, Problem> {
    let refusal = match outcome {
        Ok(published) if !published.is_unroutable => return Ok(reason::SUCCESS),
        Ok(_) | Err(Refusal::NoSuchTopic | Refusal::NoSuchExchange) => {
            return Ok(reason::NO_SUBSCRIBERS);
        }
        Err(refusal) => *refusal,
    };
    // Closing would cost a `QoS` 0 publisher its messages for other topics too.
    let is_dropped = qos == 0 && refusal == Refusal::QueueFull;
    let closes = version != Version::V5 && refusal.retry() == Retry::Later && !is_dropped;
    if qos == 0 || version != Version::V5 && !closes {
        session.drop_rejected(to, refusal);
    }
    match version {
        // An ack must not have the code "Packet too large".
        Version::V5 if reason_of(refusal) == reason::TOO_LARGE => Ok(reason::QUOTA),
        Version::V5 => Ok(reason_of(refusal)),
        _ if closes => {
            Err(Problem { text: session.rejection(to, refusal).sentence, ..refusal.into() })
        }
        _ => Ok(reason::SUCCESS),
    }
}
