//! Remembers the order in which event streams have sent their messages.
//!
//! `Last-Event-ID` proves that a client has received one event and those that were sent before it.
//! With delays, priorities and retries, these are not the messages with lower IDs.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use courant::MessageId;
use parking_lot::Mutex;

/// The most streams that are remembered. The messages of a forgotten one are redelivered.
const STREAMS_MAX: usize = 10_000;
/// The most streams that are remembered for one subscriber.
const STREAMS_PER_QUEUE_MAX: usize = 8;

/// The messages of one stream, in the order of its events.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sent(Arc<Mutex<Vec<MessageId>>>);

impl Sent {
    pub(crate) fn push(&self, id: MessageId) {
        self.0.lock().push(id);
    }
}

/// A namespace and a queue.
type Key = (String, String);

/// The recent streams of all subscribers.
#[derive(Debug, Default)]
pub(crate) struct SentEvents(Mutex<Streams>);

#[derive(Debug, Default)]
struct Streams {
    /// The newest stream of a queue comes first, each with its number.
    by_queue: HashMap<Key, VecDeque<(u64, Sent)>>,
    by_age: std::collections::BTreeMap<u64, Key>,
    next: u64,
}

impl SentEvents {
    /// Remembers a new stream.
    pub(crate) fn add(&self, key: Key, sent: Sent) {
        let Streams { by_queue, by_age, next } = &mut *self.0.lock();
        *next += 1;
        by_age.insert(*next, key.clone());
        let streams = by_queue.entry(key).or_default();
        streams.push_front((*next, sent));
        if streams.len() > STREAMS_PER_QUEUE_MAX
            && let Some((number, _)) = streams.pop_back()
        {
            by_age.remove(&number);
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

    /// Returns the messages that a client must have received if `last` was its last event.
    pub(crate) fn received_with(&self, key: &Key, last: MessageId) -> Vec<MessageId> {
        let all = self.0.lock();
        let streams = all.by_queue.get(key).into_iter().flatten();
        let prefixes = streams.filter_map(|(_, Sent(sent))| {
            let sent = sent.lock();
            Some(sent[..sent.iter().position(|id| *id == last)?].to_vec())
        });
        // If several streams have sent that message, only what all of them sent before it is
        // certain.
        let certain = prefixes.reduce(|mut certain, other| {
            let other: std::collections::HashSet<_> = other.into_iter().collect();
            certain.retain(|id| other.contains(id));
            certain
        });
        certain.into_iter().flatten().chain([last]).collect()
    }
}
