//! Ties sessions to the other cluster nodes that carry their connection.
//!
//! If such a node stops, its clients have not failed. A session finds its carrier in a task-local
//! variable, so that the adapters need not know about it.

use super::{Outbox, lock};
use courant_engine::Refusal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

tokio::task_local! {
    static CURRENT: Option<Arc<Carrier>>;
}

/// One forwarded connection or link.
#[derive(Debug, Default)]
pub struct Carrier {
    nodes: Vec<u64>,
    outboxes: Mutex<Vec<Weak<Outbox>>>,
    is_cut: AtomicBool,
}

impl Carrier {
    /// Describes a connection that passes through the nodes with these IDs.
    pub fn new(nodes: Vec<u64>) -> Arc<Self> {
        Arc::new(Self { nodes, ..Self::default() })
    }

    /// Returns the carrier of the running task.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Runs a future whose sessions belong to a carrier.
    pub fn scope<F: Future>(this: Option<Arc<Self>>, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(this, work)
    }

    pub(crate) fn add(self: Arc<Self>, outbox: &Arc<Outbox>) {
        let _ = outbox.carrier.set(Arc::clone(&self));
        let mut all = lock(&self.outboxes);
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(outbox));
        if self.is_cut.load(Ordering::SeqCst) {
            outbox.close(Refusal::Closing);
        }
    }

    /// Ends the sessions as a shutdown does.
    pub fn cut(&self) {
        self.is_cut.store(true, Ordering::SeqCst);
        let all: Vec<_> = lock(&self.outboxes).iter().filter_map(Weak::upgrade).collect();
        for outbox in &all {
            outbox.close(Refusal::Closing);
        }
        all.iter().for_each(Outbox::flush);
    }
}

impl Outbox {
    /// Returns the IDs of the nodes that carry the session's connection.
    pub(crate) fn carriers(&self) -> &[u64] {
        self.carrier.get().map_or(&[], |it| &it.nodes)
    }

    /// Returns true if the client's node has ended the session, while this broker keeps running.
    #[doc(hidden)]
    pub fn is_cut_off(&self) -> bool {
        self.carrier.get().is_some_and(|it| it.is_cut.load(Ordering::SeqCst))
    }

    /// Returns true if the broker's trouble has ended the session: a shutdown, the loss of a node
    /// or a leader, or a lack of capacity for the output of its jobs.
    #[doc(hidden)]
    pub fn is_interrupted(&self) -> bool {
        let is_outage = |it: Refusal| {
            it.is_shutdown()
                || matches!(it, Refusal::NoLeader | Refusal::QueueFull | Refusal::NamespaceQuota)
        };
        self.is_cut_off()
            || self.is_closed()
                && self.refusal().is_some_and(is_outage)
                && !self.is_closed_by_admin()
    }
}
