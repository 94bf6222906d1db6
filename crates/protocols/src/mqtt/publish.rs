//! Messages that clients publish: those that follow each other in a read go to the broker together.

use super::handler::Handler;
use super::message::PublishProperties;
use super::problem::{Problem, reason_of};
use super::retained;
use super::topic::{self, QUEUE};
use crate::net::connection::Batch;
use crate::publish;
use courant::Session;
use courant::{
    ConfirmLevel, Destination, DestinationId, Outgoing, Properties, Published, Refusal, Retry,
    Ticket,
};
use courant_wire::mqtt::property::id;
use courant_wire::mqtt::{PacketKind, Publish, Version, WireError, reason, reply};
use std::sync::Arc;
use std::time::Duration;

/// Messages of a batch.
const BATCH_MAX: usize = 1024;
/// Topics that a client may give numbers to.
pub(super) const ALIAS_MAX: u16 = 64;
/// When it is tried again to retain what was refused for now.
const PAUSE: Duration = Duration::from_millis(20);
/// Topics that only the broker publishes to.
const OF_BROKER: &str = "$SYS";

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

impl Handler {
    /// The topic of a message, which may be known by a number.
    pub(super) fn topic_of(&mut self, publish: &Publish<'_>) -> Result<Option<Arc<str>>, Problem> {
        if publish.properties.bytes().is_empty() {
            return Ok(None);
        }
        let Some(alias) = publish.properties.number(id::TOPIC_ALIAS) else { return Ok(None) };
        let place = usize::try_from(alias).unwrap_or(usize::MAX).wrapping_sub(1);
        let wrong = |text| Problem::from(WireError { reason: reason::ALIAS, text });
        if place >= ALIAS_MAX.into() {
            return Err(wrong("a topic alias is not from 1 to 64"));
        }
        if self.aliases.len() <= place {
            self.aliases.resize(place + 1, None);
        }
        if !publish.topic.is_empty() {
            self.aliases[place] = Some(publish.topic.into());
        }
        let known = self.aliases[place].clone();
        known.map(Some).ok_or_else(|| wrong("a topic alias stands for nothing"))
    }

    /// Adds a message to a batch.
    pub(super) fn add<'a>(
        &mut self,
        (start, publish): (usize, Publish<'a>),
        topic: &str,
        batch: &mut PublishBatch<'a>,
    ) {
        let Publish { qos, id, payload, .. } = publish;
        let to = self.destination(topic, qos);
        if qos == 2 {
            self.sent.insert(id, None);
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
    fn destination(&mut self, topic: &str, qos: u8) -> DestinationId {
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
        publish::publish(&mut self.session, messages, &batch.said, self.state.is_persistent());
        self.finish(&batch)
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
        let Self { session, sent, replies, agreed, .. } = self;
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
                    sent.insert(message.id, outcome.ok().and_then(|published| published.id));
                    PacketKind::PubRec
                }
                _ => {
                    sent.remove(&message.id);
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
            reply::answer(replies, version, (kind, message.id), reason);
        }
        outbox.reply(replies, last);
        replies.clear();
        Ok(Ok(()))
    }

    /// Sees that a client may publish to a topic.
    pub(super) fn check_topic(&self, topic: &str) -> Result<(), Problem> {
        let is_reserved = topic == OF_BROKER || topic.starts_with("$SYS/");
        if is_reserved {
            self.session.reporter().denied(courant::Operation::Publish, topic);
            return Err(Problem::about(Refusal::ReservedName, topic));
        }
        Ok(())
    }

    /// Publishes a message that has the retain flag, and waits for capacity.
    pub(super) async fn retain(
        &mut self,
        publish: Publish<'_>,
        topic: &str,
    ) -> Result<(), Problem> {
        loop {
            let mut batch = PublishBatch::default();
            self.add((0, publish), topic, &mut batch);
            let done = match batch.messages.first() {
                // Queues have no retained message.
                Some((_, outgoing)) if !topic.starts_with(QUEUE) => {
                    match retained::publish(
                        &self.door,
                        &mut self.session,
                        outgoing.to,
                        &Publish { topic, ..publish },
                    )
                    .await
                    {
                        Ok(()) => {}
                        Err(Refusal::DiskFull) => {
                            tokio::time::sleep(PAUSE).await;
                            continue;
                        }
                        Err(refusal) => {
                            if refusal == Refusal::QueueFull {
                                self.session.reporter().dropped("retained-limit", topic, 1);
                            }
                            return Err(Problem::about(refusal, "of retained messages"));
                        }
                    }
                    if publish.qos > 0 {
                        batch.after = Some(self.session.settles_logged().await?);
                    }
                    self.finish(&batch)?
                }
                _ => self.publish(&mut batch)?,
            };
            if done.is_ok() {
                return Ok(());
            }
            self.session.room().await;
        }
    }
}

/// Returns true if it is tried again when there may be room.
fn may_pass(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::MemoryAlarm | Refusal::MemoryFull | Refusal::DiskFull)
}

/// Returns the reason code for a publish, and reports a message that is dropped without a word.
///
/// MQTT 3 has no reply for an error. If a retry can succeed, the connection is closed, so that the
/// client sends the message again. Otherwise it gets an ack, or it would send the message forever.
fn reason_for(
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
    let closes = version != Version::V5 && refusal.retry() == Retry::Later;
    if qos == 0 || version != Version::V5 && !closes {
        session.drop_rejected(to, refusal);
    }
    match version {
        Version::V5 => Ok(reason_of(refusal)),
        _ if closes => {
            Err(Problem { text: session.rejection(to, refusal).sentence, ..refusal.into() })
        }
        _ => Ok(reason::SUCCESS),
    }
}
