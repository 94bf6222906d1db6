//! Retained messages: the last one of a topic, for those who subscribe later.
//!
//! They are in memory, and on disk in the queue `mqtt/retained` of their namespace, from which they
//! are read when the first client comes.

use super::message::{Kept, MqttExtension, PublishProperties, flag, write_properties};
use super::topic::matches;
use crate::publish::properties_in;
use courant::{
    Broker, BrowsedMessage, ConfirmLevel, Destination, EmbeddedSession, MessageId, Outgoing,
    Principal, Properties, QueueOptions, QueuePolicies, Refusal,
};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::{Publish, Value};
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use tokio::sync::{Mutex as Turn, OnceCell};

pub(super) const QUEUE: &str = "mqtt/retained";
/// What all those of a namespace may take in memory.
const BYTES_MAX: usize = 256 << 20;
/// The most replaced messages that may wait for their removal.
const REPLACED_MAX: usize = 1000;
/// Messages that are read at a time.
const PAGE: usize = 1000;

/// The retained messages of all namespaces.
#[derive(Debug, Default)]
pub(super) struct Retained {
    spaces: Mutex<HashMap<Box<str>, Opening>>,
}

/// Those of a namespace, once they are read.
type Opening = Arc<OnceCell<Arc<Space>>>;

/// The retained messages of a namespace.
#[derive(Debug)]
pub(super) struct Space {
    writer: Turn<Writer>,
    topics: RwLock<Topics>,
}

#[derive(Debug)]
struct Writer {
    session: EmbeddedSession,
    /// Replaced messages that could not be removed from the queue, because they were not on disk
    /// yet. A restart ignores them as long as their topic has a newer message.
    replaced: Vec<MessageId>,
}

#[derive(Debug, Default)]
struct Topics {
    all: BTreeMap<Box<str>, Arc<RetainedMessage>>,
    bytes: usize,
}

/// The last message of a topic.
#[derive(Debug)]
pub(super) struct RetainedMessage {
    id: MessageId,
    pub(super) message: Kept,
    pub(super) deadline_ms: Option<u64>,
}

impl RetainedMessage {
    fn read(message: &BrowsedMessage) -> Self {
        let mut headers = Vec::new();
        let said = message.properties(&mut headers);
        let (own, mut properties) = (MqttExtension::read(&said), Vec::new());
        let deadline_ms = said.deadline_ms;
        write_properties(&mut properties, &Properties { deadline_ms: None, ..said }, 0);
        let kept = Kept {
            topic: own.topic.into(),
            qos: own.qos(),
            is_retained: true,
            properties: properties.into(),
            payload: message.payload().into(),
        };
        Self { id: message.id, message: kept, deadline_ms }
    }

    /// Writes what it says as properties of version 5.
    pub(super) fn write_properties(&self, out: &mut Vec<u8>, now_ms: u64) {
        if let Some(deadline_ms) = self.deadline_ms {
            let left_s = deadline_ms.saturating_sub(now_ms).div_ceil(1000);
            let left_s = Value::Number(u32::try_from(left_s).unwrap_or(u32::MAX));
            property::put(out, id::MESSAGE_EXPIRY, left_s);
        }
        for (it, value) in property::Properties::of(&self.message.properties) {
            if it != id::MESSAGE_EXPIRY {
                property::put(out, it, value);
            }
        }
    }

    fn is_there(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_none_or(|deadline_ms| deadline_ms > now_ms)
    }
}

impl Topics {
    fn put(&mut self, last: RetainedMessage) -> Option<Arc<RetainedMessage>> {
        self.bytes += last.message.size();
        let before = self.all.insert(last.message.topic.clone(), Arc::new(last));
        self.bytes -= before.as_ref().map_or(0, |before| before.message.size());
        before
    }

    fn remove(&mut self, topic: &str) -> Option<Arc<RetainedMessage>> {
        let gone = self.all.remove(topic)?;
        self.bytes -= gone.message.size();
        Some(gone)
    }
}

impl Retained {
    /// Those of a namespace; read from its queue at first.
    pub(super) async fn of(&self, broker: &Broker, namespace: &str) -> Result<Arc<Space>, Refusal> {
        let cell = {
            let mut spaces = self.spaces.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(spaces.entry(namespace.into()).or_default())
        };
        let space = cell.get_or_try_init(|| Space::open(broker, namespace)).await?;
        Ok(Arc::clone(space))
    }
}

impl Space {
    async fn open(broker: &Broker, namespace: &str) -> Result<Arc<Self>, Refusal> {
        let principal = Arc::new(Principal::unrestricted("mqtt"));
        let mut session = broker.session_as(namespace, &principal)?;
        let mut topics = Topics::default();
        if session.session().inspect(QUEUE).is_ok() {
            let mut after = None;
            loop {
                let (messages, has_more) = session.session().browse(QUEUE, after, PAGE).await?;
                for message in &messages {
                    if let Some(before) = topics.put(RetainedMessage::read(message)) {
                        session.session().cancel_messages(QUEUE, &[before.id]).await?;
                    }
                }
                after = messages.last().map(|last| last.id);
                if !has_more || after.is_none() {
                    break;
                }
            }
        }
        let writer = Turn::new(Writer { session, replaced: Vec::new() });
        Ok(Arc::new(Self { writer, topics: RwLock::new(topics) }))
    }

    /// Puts a message in the place of the last one of its topic; an empty one ends that. It is on
    /// disk with whatever the caller settles next.
    pub(super) async fn put(&self, publish: &Publish<'_>, now_ms: u64) -> Result<(), Refusal> {
        let Writer { session, replaced } = &mut *self.writer.lock().await;
        let session = session.session();
        let before = if publish.payload.is_empty() {
            self.write().remove(publish.topic)
        } else {
            if self.read().bytes > BYTES_MAX {
                return Err(Refusal::QueueFull);
            }
            let (id, deadline_ms) = Self::store(session, publish, now_ms).await?;
            let message = Kept::from(publish);
            self.write().put(RetainedMessage { id, message, deadline_ms })
        };
        if let Some(before) = before
            && session.cancel_messages(QUEUE, &[before.id]).await?.iter().any(Result::is_err)
        {
            replaced.push(before.id);
        }
        // After a deletion, no newer message would hide the replaced ones.
        if !replaced.is_empty() && (publish.payload.is_empty() || replaced.len() >= REPLACED_MAX) {
            session.published().await?;
            // Some of them may have expired.
            session.cancel_messages(QUEUE, replaced).await?;
            replaced.clear();
        }
        Ok(())
    }

    async fn store(
        session: &mut courant::Session,
        publish: &Publish<'_>,
        now_ms: u64,
    ) -> Result<(MessageId, Option<u64>), Refusal> {
        if session.inspect(QUEUE) == Err(Refusal::NoSuchQueue) {
            let policies = QueuePolicies::from(QueueOptions::default());
            session.declare_queue_with(QUEUE, &policies).await?;
        }
        let flags = if publish.qos == 0 { flag::AT_MOST_ONCE } else { 0 };
        let said = PublishProperties::read(publish, (flags | flag::EARLIER, publish.topic), now_ms);
        let deadline_ms = said.as_ref().and_then(|said| said.deadline_ms);
        let to = session.destination(Destination::Queue(QUEUE));
        let (payload, level) = (publish.payload, ConfirmLevel::Committed);
        let mut headers = Vec::new();
        let properties = &properties_in(said.as_ref(), &mut headers);
        let outgoing = Outgoing { to, properties, payload, level, is_durable: true };
        let published = session.send(outgoing).await?;
        Ok((published.id.ok_or(Refusal::Closing)?, deadline_ms))
    }

    /// How many there are.
    pub(super) fn count(&self) -> usize {
        self.read().all.len()
    }

    /// Some of those that a filter wants, from a topic on; and where to go on, if there may be
    /// more.
    pub(super) fn find(
        &self,
        filter: &str,
        after: Option<&str>,
        now_ms: u64,
    ) -> (Vec<Arc<RetainedMessage>>, Option<Box<str>>) {
        let topics = self.read();
        let Some(wildcard) = filter.find(['+', '#']) else {
            let only = topics.all.get(filter).filter(|last| last.is_there(now_ms));
            return (only.cloned().into_iter().collect(), None);
        };
        let start = filter.get(..wildcard).unwrap_or_default();
        // `a/#` wants `a` too.
        let start = start.strip_suffix('/').unwrap_or(start);
        let from = after.map_or(Bound::Included(start), Bound::Excluded);
        let mut found = Vec::new();
        let there = topics.all.range::<str, _>((from, Bound::Unbounded));
        for (seen, (topic, last)) in there.enumerate() {
            if !topic.starts_with(start) {
                break;
            }
            if last.is_there(now_ms) && matches(filter, topic) {
                found.push(Arc::clone(last));
            }
            // Others want to write.
            if seen >= PAGE {
                return (found, Some(topic.clone()));
            }
        }
        (found, None)
    }

    fn read(&self) -> std::sync::RwLockReadGuard<'_, Topics> {
        self.topics.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, Topics> {
        self.topics.write().unwrap_or_else(PoisonError::into_inner)
    }
}
