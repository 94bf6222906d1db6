//! Shards that are linked within one process, without Raft.

use crate::broker::Broker;
use crate::delivery::partition::{Boxed, Partition, Shards, SharedLayout, Tunnel};
use crate::error::Refused;
use crate::options::Options;
use courant_engine::Refusal;
use courant_engine::partition::ShardSet;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};

#[derive(Default)]
struct InProcess {
    brokers: OnceLock<Vec<Broker>>,
    /// The bits of the shards that accept no new links.
    unreachable: AtomicU16,
}

impl Shards for InProcess {
    fn connect(&self, shard: u16) -> Boxed<'_, Result<Tunnel, Refused>> {
        let is_reachable = !ShardSet(self.unreachable.load(Ordering::SeqCst)).has(shard);
        let broker = self.brokers.get().and_then(|all| all.get(usize::from(shard)));
        let tunnel = broker.filter(|it| is_reachable && !it.is_closing()).map(Broker::accept_link);
        Box::pin(async { tunnel.ok_or_else(|| Refused::about(Refusal::NoLeader, "")) })
    }
}

/// The in-memory brokers of a cluster. They refer to each other, so their threads run until they
/// are closed. Closing one breaks its links.
pub struct Network {
    /// The broker of each shard.
    pub brokers: Vec<Broker>,
    shared: Arc<InProcess>,
}

impl Network {
    /// Starts this many shards. Requires a tokio runtime.
    pub fn new(count: u16, options: Options) -> Self {
        let shared = Arc::new(InProcess::default());
        let open = |(shard, options)| {
            let partition = Partition::new(
                shard,
                SharedLayout::new(count),
                Arc::clone(&shared) as Arc<dyn Shards>,
            );
            let opened = Broker::shard_in_memory(options, (count > 1).then_some(partition));
            // invariant: a broker in memory needs only a runtime.
            opened.expect("a broker in memory")
        };
        let brokers: Vec<_> = (0..count).zip(std::iter::repeat(options)).map(open).collect();
        Self { brokers: shared.brokers.get_or_init(|| brokers).clone(), shared }
    }

    /// Sets whether a shard accepts new links.
    pub fn set_reachable(&self, shard: u16, is_reachable: bool) {
        let (bits, bit) = (&self.shared.unreachable, ShardSet::of(shard).0);
        if is_reachable {
            bits.fetch_and(!bit, Ordering::SeqCst);
        } else {
            bits.fetch_or(bit, Ordering::SeqCst);
        }
    }
}

/// Returns the brokers of a [`Network`] with the default options.
pub fn shards(count: u16) -> Vec<Broker> {
    Network::new(count, Options::default()).brokers
}
