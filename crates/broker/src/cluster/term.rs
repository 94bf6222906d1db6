//! The course of a leadership term, once its broker has started.
//!
//! 1. Accept the streams of homes, and wait until those of earlier terms have resumed or ended.
//! 2. Start the listeners, and serve until the node is deposed or wants to stop leading.
//! 3. Close the broker. A node that still leads hands over first, and then transfers its role.

use super::frontend::Frontend;
use super::link::Homes;
use crate::broker::Broker;
use crate::delivery::partition::Boxed;
use crate::delivery::timers::Timers;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Raft, as one leadership term sees it.
pub trait Consensus: Send + Sync {
    /// Returns true until this node has learned that the term is over.
    fn is_leading(&self) -> bool;

    /// Waits until [`Self::is_leading`] is false.
    fn deposed(&self) -> Boxed<'_, ()>;

    /// Returns true if a proposal has failed, which stops the broker.
    fn has_failed_proposal(&self) -> bool;

    /// Returns how long no node has heard from the process with this ID, or `None` if that process
    /// is known to have stopped. It is called often while a home is awaited.
    fn silence(&self, process: u64) -> Option<Duration>;

    /// Returns the waits of this cluster.
    fn timers(&self) -> Timers;

    /// Returns true while this node's disk hangs.
    fn is_stalled(&self) -> bool;

    /// Waits until a serving leader should stop. Returns the member that should take over.
    fn wants_end<'a>(
        &'a self,
        broker: &'a Broker,
        frontend: &'a dyn Frontend,
    ) -> Boxed<'a, Option<u64>>;

    /// Returns true once an entry has been committed and applied.
    fn commit(&self, entry: Bytes) -> Boxed<'_, bool>;

    /// Lets another member take over, and waits until it has.
    fn transfer(&self, successor: u64) -> Boxed<'_, ()>;
}

impl dyn Consensus + '_ {
    /// Runs `work` until it is done or the node is deposed.
    pub async fn while_leading<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.deposed() => None,
            result = work => Some(result),
        }
    }
}

/// The way in which a term has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TermEnd {
    /// The node was still the leader when it closed the broker.
    HandedOver,
    /// The node has lost its majority.
    Deposed,
    /// The broker has stopped after an internal error.
    Failed,
}

/// One leadership term of a shard.
pub struct Term<'a> {
    /// The number of the shard.
    pub shard: u16,
    /// The broker, which has just started.
    pub broker: Broker,
    /// The node's listeners.
    pub frontend: &'a dyn Frontend,
    /// Raft.
    pub consensus: &'a dyn Consensus,
    /// Set while the term accepts the streams of homes and the links of shards.
    pub homes: &'a watch::Sender<Option<Arc<Homes>>>,
    /// Set while the term accepts clients.
    pub serving: &'a watch::Sender<Option<Broker>>,
}

impl Term<'_> {
    /// Runs the term. Its broker is closed afterward, so reopen the replica to follow again.
    pub async fn run(self) -> TermEnd {
        let Self { shard, ref broker, frontend, consensus, homes, serving } = self;
        let successor = consensus.while_leading(async {
            let own = Homes::new(broker.clone(), consensus.timers());
            frontend.prepare(shard, broker);
            broker.check_alarms();
            homes.send_replace(Some(Arc::clone(&own)));
            let silence = |process| consensus.silence(process);
            tokio::select! {
                biased;
                () = broker.failed() => None,
                () = own.end_lost(&silence) => None,
                successor = async {
                    own.resume(&silence).await;
                    frontend.start(shard, broker.clone()).await;
                    serving.send_replace(Some(broker.clone()));
                    consensus.wants_end(broker, frontend).await
                } => successor,
            }
        });
        let successor = successor.await.flatten();
        homes.send_replace(None);
        serving.send_replace(None);
        frontend.stop(shard);
        self.end(successor).await
    }

    async fn end(&self, successor: Option<u64>) -> TermEnd {
        let Self { broker, consensus, .. } = self;
        if broker.is_poisoned() || !consensus.is_leading() {
            // This precedes the close, which can also make a proposal fail.
            let has_failed = broker.is_poisoned() && !consensus.has_failed_proposal();
            let end = if has_failed { TermEnd::Failed } else { TermEnd::Deposed };
            let _ = broker.close().await;
            return end;
        }
        if let Some(successor) = successor.filter(|_| consensus.is_stalled()) {
            // Closing the broker may wait for the disk.
            broker.end_sessions();
            consensus.transfer(successor).await;
            let _ = broker.close().await;
            return TermEnd::HandedOver;
        }
        if broker.hand_over().await {
            consensus.commit(Bytes::new()).await;
        }
        if let Some(successor) = successor {
            consensus.transfer(successor).await;
        }
        TermEnd::HandedOver
    }
}
