//! Collects deliveries for [`Session::receive`](crate::Session::receive), in place of an outbox.

use crate::delivery::body::{Placed, Source};
use courant_engine::Delivery;
use courant_storage::{Batch, Offset};
use std::sync::Arc;
use tokio::sync::Notify;

/// A delivery, and its body if that is in memory.
pub(crate) type Received = (Delivery, Option<(Arc<Batch>, Offset)>);

/// The deliveries of one subscription that its caller has not taken yet.
#[derive(Default)]
pub(crate) struct Receiver {
    pub(crate) received: Vec<Received>,
    /// Notified when there are deliveries, or when the subscription has ended.
    pub(crate) ready: Arc<Notify>,
}

impl Receiver {
    pub(crate) fn push(&mut self, source: &Source, run: &[Placed]) {
        self.received.extend(run.iter().map(|placed| match source {
            Source::Memory(batch) => (placed.delivery, Some((Arc::clone(batch), placed.at()))),
            Source::Disk => (placed.delivery, None),
        }));
        self.ready.notify_one();
    }
}
