//! The volatile state of all push subscriptions of a broker, and its link to the sender.

use super::sender::PushSender;
use super::status::PushStatus;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::watch;

/// The storage format that push subscriptions need.
pub(crate) const FORMAT: u32 = 9;

/// Checks that all members of a cluster can read a storage format. The error names one that cannot.
pub(crate) type FormatCheck = Box<dyn Fn(u32) -> Result<(), String> + Send + Sync>;

/// The part of a shard that belongs to push subscriptions.
#[derive(Default)]
pub(crate) struct Registry {
    changes: watch::Sender<()>,
    sender: Mutex<Option<Weak<dyn PushSender>>>,
    /// Set to [`super::DRILL`] if that is why the broker has no sender.
    pub(crate) drill: OnceLock<&'static str>,
    /// By the ID of the subscription.
    statuses: Mutex<HashMap<String, Arc<PushStatus>>>,
    /// Held from reading a definition until its successor has been applied. The value is true while
    /// a record may be in flight, and stays so if the request is canceled.
    pub(crate) writing: Arc<tokio::sync::Mutex<bool>>,
    /// Set only in a cluster.
    pub(crate) format_check: OnceLock<FormatCheck>,
}

impl Registry {
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Tells the sender that definitions or permissions have changed.
    #[cold]
    pub(crate) fn notify(&self) {
        self.changes.send_replace(());
    }

    pub(crate) fn set_sender(&self, sender: &Arc<dyn PushSender>) {
        *self.sender.lock() = Some(Arc::downgrade(sender));
    }

    pub(crate) fn sender(&self) -> Option<Arc<dyn PushSender>> {
        self.sender.lock().as_ref().and_then(Weak::upgrade)
    }

    /// Returns the status of a subscription, and creates it if necessary.
    pub(crate) fn status(&self, id: &str) -> Arc<PushStatus> {
        Arc::clone(self.statuses.lock().entry(id.to_owned()).or_default())
    }

    /// Returns the status of a subscription, or an empty one if the sender has not asked for it.
    pub(crate) fn peek(&self, id: &str) -> Arc<PushStatus> {
        self.statuses.lock().get(id).cloned().unwrap_or_default()
    }

    /// Drops the statuses of deleted subscriptions, once the sender has let go of them.
    pub(crate) fn prune(&self, exists: impl Fn(&str) -> bool) {
        self.statuses.lock().retain(|id, status| exists(id) || Arc::strong_count(status) > 1);
    }
}
