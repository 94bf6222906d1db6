//! Messages that clients publish: those that follow each other in a read go to the broker together.

use super::handler::Handler;
use super::message::PublishProperties;
use super::problem::{Problem, reason_of};
use super::saved::state_queue;
use super::topic::{QUEUE, swap};
use crate::net::connection::Batch;
use crate::publish;
use courant::{
    ALL_TOPICS, ConfirmLevel, Destination, DestinationId, Outgoing, Properties, Published, Refusal,
    Retry, Ticket,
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
        let is_remembered = qos == 2 && self.is_kept;
        if let Some((last, was_remembered, id)) = &self.last_topic
            && is_remembered == *was_remembered
            && **last == *topic
        {
            return *id;
        }
        if let Some(queue) = topic.strip_prefix(QUEUE) {
            return self.session.destination(Destination::Queue(queue));
        }
        let mut key = Vec::new();
        swap(topic.as_bytes(), &mut key);
        let id = if is_remembered {
            let queue = state_queue(&self.queue);
            self.session.destination_and_queue((ALL_TOPICS, &key), &queue)
        } else {
            self.session.destination(Destination::Exchange(ALL_TOPICS, &key))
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
        publish::publish(&mut self.session, messages, &batch.said, self.is_kept);
        let done = self.answer(&batch);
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
        for (index, (message, _)) in batch.messages.iter().enumerate() {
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
            let reason = reason_for(version, outcome)?;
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
            let after = after.or(batch.after.map(|ticket| (ticket, ConfirmLevel::Committed)));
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
    pub(super) fn check_topic(topic: &str) -> Result<(), Problem> {
        let is_reserved = topic == OF_BROKER || topic.starts_with("$SYS/");
        if is_reserved { Err(Refusal::ReservedName.into()) } else { Ok(()) }
    }

    /// Publishes a message that is to be retained, and waits for room.
    pub(super) async fn retain(
        &mut self,
        publish: Publish<'_>,
        topic: &str,
    ) -> Result<(), Problem> {
        let mut key = Vec::new();
        swap(topic.as_bytes(), &mut key);
        let mut after = None;
        // A denied message is rejected below, like any other. Queues have no retained message.
        if !topic.starts_with(QUEUE)
            && self.session.may_publish(Destination::Exchange(ALL_TOPICS, &key)).is_ok()
        {
            let kept = Publish { topic, ..publish };
            while let Err(refusal) = self.space().await?.put(&kept, self.session.now_ms()).await {
                if !may_pass(refusal) {
                    return Err(refusal.into());
                }
                tokio::time::sleep(PAUSE).await;
            }
            if publish.qos > 0 {
                after = Some(self.session.settles_logged().await?);
            }
        }
        loop {
            let mut batch = PublishBatch { after, ..PublishBatch::default() };
            self.add((0, publish), topic, &mut batch);
            if let Ok(()) = self.publish(&mut batch)? {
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

/// What the publisher is told. Before version 5 there is no word for a refusal: what may be taken
/// later ends the connection, since the client then sends it again; anything else is answered as if
/// it had been taken, or the client would send it for ever.
fn reason_for(version: Version, outcome: &Result<Published, Refusal>) -> Result<u8, Problem> {
    match outcome {
        Ok(published) if published.is_unroutable => Ok(reason::NO_SUBSCRIBERS),
        Err(Refusal::NoSuchTopic | Refusal::NoSuchExchange) => Ok(reason::NO_SUBSCRIBERS),
        Err(refusal) if version == Version::V5 => Ok(reason_of(*refusal)),
        Err(refusal) if refusal.retry() == Retry::Later => Err((*refusal).into()),
        Ok(_) | Err(_) => Ok(reason::SUCCESS),
    }
}
