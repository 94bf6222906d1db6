//! The place of a broker among the shards of a cluster, and its way to the other shards.

use crate::error::Refused;
use bytes::Bytes;
use courant_engine::Refusal;
use courant_engine::partition::{ShardSet, shard_of};
use std::pin::Pin;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Receiver, Sender};

/// The future of a trait method, or of a large function. Without the box, every crate that awaits
/// such a function compiles its body again.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The client's end of a forwarded connection. Dropping a half closes that direction.
#[derive(Debug)]
pub struct Tunnel {
    /// Takes the bytes that the client has sent.
    pub requests: Sender<Bytes>,
    /// Returns the bytes for the client.
    pub responses: Receiver<Bytes>,
}

/// Connects a broker to the other shards.
pub trait Shards: Send + Sync {
    /// Returns the result of [`Broker::accept_link`](crate::Broker::accept_link) on the leader of a
    /// shard. Waits a few seconds if there is none. The tunnel closes when that leader's term ends
    /// or its node stops responding.
    fn connect(&self, shard: u16) -> Boxed<'_, Result<Tunnel, Refused>>;

    /// Like [`Self::connect`], for the stream of a home. Fails with `NotSupported` if the leader
    /// runs an earlier release.
    fn connect_home(&self, _shard: u16) -> Boxed<'_, Result<Tunnel, Refused>> {
        Box::pin(async { Err(Refusal::NotSupported.into()) })
    }

    /// Returns the error for a client that has waited for the leader in vain.
    fn no_leader(&self, _shard: u16) -> Refused {
        Refusal::NoLeader.into()
    }

    /// Returns the ID of this node.
    fn node(&self) -> u64 {
        0
    }
}

/// One shard of a cluster that has several.
#[derive(Clone, derive_more::Debug)]
#[debug("shard {shard} of {count}")]
pub struct Partition {
    pub(crate) shard: u16,
    pub(crate) count: u16,
    pub(crate) shards: Arc<dyn Shards>,
    /// Runs the links. A broker replaces it with the runtime of its sessions.
    pub(crate) runtime: Handle,
}

impl Partition {
    /// Describes the shard with this number, out of `count`. Requires a tokio runtime.
    pub fn new(shard: u16, count: u16, shards: Arc<dyn Shards>) -> Self {
        Self { shard, count, shards, runtime: Handle::current() }
    }

    /// Describes a home. Its number follows the last shard's, so it owns no name.
    pub(crate) fn of_home(count: u16, shards: Arc<dyn Shards>) -> Self {
        Self::new(count, count, shards)
    }

    pub(crate) fn is_home(&self) -> bool {
        self.shard == self.count
    }

    /// Returns the shard that owns a name.
    pub(crate) fn owner(&self, namespace: &str, name: &str) -> u16 {
        shard_of(namespace, name, self.count)
    }

    /// Returns all shards except this one.
    pub(crate) fn others(&self) -> ShardSet {
        ShardSet::all(self.count).without(self.shard)
    }
}
