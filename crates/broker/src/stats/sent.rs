//! Remembers the order in which event streams have sent their messages.
//!
//! The ID of a client's last event proves that it has received that event and those that were sent
//! before it. With delays, priorities and retries, these are not the messages with lower IDs.

use courant_engine::MessageId;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

/// The most streams that are remembered. The messages of a forgotten one are redelivered.
const STREAMS_MAX: usize = 10_000;
/// The most streams that are remembered for one subscriber.
const STREAMS_PER_QUEUE_MAX: usize = 8;

/// A namespace and a queue.
pub(crate) type Key = (String, String);

/// The recent streams of all subscribers.
#[derive(Debug, Default)]
pub(crate) struct SentEvents {
    /// The newest stream of a queue comes first.
    by_queue: HashMap<Key, VecDeque<Stream>>,
    by_age: BTreeMap<u64, Key>,
    next_age: u64,
}

#[derive(Debug)]
struct Stream {
    id: u64,
    age: u64,
    sent: Vec<MessageId>,
}

impl SentEvents {
    /// Notes the messages of a stream from an index on, unless earlier ones are missing.
    pub(crate) fn note(&mut self, key: Key, id: u64, from: usize, sent: &[MessageId]) {
        let mut known = self.by_queue.get_mut(&key).into_iter().flatten();
        match known.find(|it| it.id == id) {
            Some(it) if from <= it.sent.len() => {
                it.sent.extend(sent.iter().skip(it.sent.len() - from));
            }
            None if from == 0 => self.add(key, id, sent.to_vec()),
            _ => {}
        }
    }

    fn add(&mut self, key: Key, id: u64, sent: Vec<MessageId>) {
        let Self { by_queue, by_age, next_age } = self;
        *next_age += 1;
        by_age.insert(*next_age, key.clone());
        let streams = by_queue.entry(key).or_default();
        streams.push_front(Stream { id, age: *next_age, sent });
        if streams.len() > STREAMS_PER_QUEUE_MAX
            && let Some(oldest) = streams.pop_back()
        {
            by_age.remove(&oldest.age);
        }
        if by_age.len() > STREAMS_MAX
            && let Some((_, oldest)) = by_age.pop_first()
            && let Some(streams) = by_queue.get_mut(&oldest)
        {
            streams.pop_back();
            if streams.is_empty() {
                by_queue.remove(&oldest);
            }
        }
    }

    /// Returns the messages that a client must have received before `last`, if a stream had that.
    pub(crate) fn before(&self, key: &Key, last: MessageId) -> Option<Vec<MessageId>> {
        let streams = self.by_queue.get(key).into_iter().flatten();
        let prefix =
            |it: &Stream| Some(it.sent[..it.sent.iter().position(|id| *id == last)?].to_vec());
        certain(streams.filter_map(prefix))
    }
}

/// If several streams have sent a message, only what all of them sent before it is certain.
pub(crate) fn certain(prefixes: impl Iterator<Item = Vec<MessageId>>) -> Option<Vec<MessageId>> {
    prefixes.reduce(|mut certain, other| {
        let other: HashSet<_> = other.into_iter().collect();
        certain.retain(|id| other.contains(id));
        certain
    })
}
