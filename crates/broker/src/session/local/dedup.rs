//! Deduplication, which finds the first message that was published with a given key.

use super::ShardSession;
use super::publish::Outgoing;
use super::route_cache::RouteKey;
use crate::shard::Shard;
use crate::shard::state::State;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{Engine, ExchangeId, MessageId, Properties, QueueId, Record, Route, UsedKey};
use courant_storage::OpenBatch;
use sha2::{Digest, Sha256};

impl ShardSession {
    /// Returns the ID of the message that has already been published with the deduplication key of
    /// this one, and the number of queues on its route.
    pub(crate) fn original_of(&mut self, message: &Outgoing<'_>) -> Option<(MessageId, u32)> {
        let (shard, known) = (&self.shard, self.known.get_mut(message.to.0 as usize)?);
        let engine = &shard.lock().engine;
        known.refresh(engine, self.id);
        let by_headers = known.needs_headers().then(|| {
            engine.resolve_with(self.id, known.publish(), Some(message.properties.headers))
        });
        let route = by_headers.as_ref().unwrap_or(&known.route).as_ref().ok()?;
        let queues = u32::try_from(route.reach()).unwrap_or(u32::MAX);
        match look_up(engine, &known.text, route, message.properties, shard.clock.now_ms())? {
            Sent::Again(seq) => Some((MessageId { shard: shard.number, seq }, queues)),
            Sent::First(_) => None,
        }
    }
}

/// The result of looking up a deduplication key.
pub(crate) enum Sent {
    /// The key is new. The message has no sequence number yet.
    First(UsedKey),
    /// The message with this sequence number has already used the key.
    Again(u64),
}

/// Looks for an earlier message with the same key. Returns `None` if the message has no key or its
/// destinations do not deduplicate.
pub(crate) fn look_up(
    engine: &Engine,
    destination: &RouteKey,
    route: &Route,
    said: &Properties<'_>,
    now_ms: u64,
) -> Option<Sent> {
    let key = said.dedup_key.filter(|key| !key.is_empty())?;
    let key = used_key(engine, destination, route, key, now_ms)?;
    let first = engine.first_with(key.hash, now_ms);
    Some(first.map_or(Sent::First(key), Sent::Again))
}

/// Hashes a key together with its destination, so that each queue, topic and exchange has its own
/// keys. The hash is cryptographic, so clients cannot construct collisions.
#[cold]
fn used_key(
    engine: &Engine,
    destination: &RouteKey,
    route: &Route,
    key: &[u8],
    now_ms: u64,
) -> Option<UsedKey> {
    let window_ms = engine.dedup_window_ms(route);
    if window_ms == 0 {
        return None;
    }
    let mut hasher = Sha256::new();
    let (exchange, name) = match destination.exchange() {
        // The routing key names a topic, and the key belongs to that topic on every protocol.
        all if all == ALL_TOPICS.as_bytes() => {
            (engine.topic_exchange(route, destination.key()), destination.key())
        }
        name => (route.exchange, name),
    };
    hasher.update(exchange.0.to_le_bytes());
    if route.through.is_empty() {
        // Queues are distinguished by their IDs.
        hasher.update(&route.durable);
        route.transient.iter().for_each(|queue| hasher.update(queue.0.to_le_bytes()));
    } else if exchange == ExchangeId::DEFAULT {
        // The exchange is on another shard, so no ID tells its namespace.
        hasher.update(engine.namespace_of(route.queues().next()?));
    }
    let hash = engine.charge_key(finish(hasher, name, key), route);
    Some(UsedKey { hash, seq: 0, until_ms: now_ms.saturating_add(window_ms) })
}

/// Returns the hash of a key that is published directly to a queue.
pub(crate) fn hash_in_queue(queue: QueueId, key: &str) -> u128 {
    let ids = [ExchangeId::DEFAULT.0, queue.0].map(u32::to_le_bytes);
    finish(Sha256::new_with_prefix(ids.as_flattened()), b"", key.as_bytes())
}

fn finish(mut hasher: Sha256, name: &[u8], key: &[u8]) -> u128 {
    hasher.update(name.len().to_le_bytes());
    hasher.update(name);
    hasher.update(key);
    hasher.finalize().first_chunk().map_or(0, |it| u128::from_le_bytes(*it))
}

/// Records the first use of a key, and writes it to the WAL if the message is there too.
pub(crate) fn note(
    shard: &Shard,
    state: &mut State,
    (key, time_ms): (UsedKey, u64),
    log: Option<&mut OpenBatch>,
) {
    state.engine.note_key(key, time_ms, log.is_some());
    if let Some(log) = log {
        shard.put(log, state.engine.number(), &Record::KeyUsed { key, time_ms });
    }
}
