//! The state that the commands of a connection share after CONNECT.

use crate::consumer::Consumer;
use crate::native::binary::publish::Receipt;
use crate::native::first_use::FirstUse;
use crate::publish::Publisher;
use crate::subscriptions::Subscriptions;
use courant::Session;
use std::sync::Arc;
use std::time::Duration;

/// The state of one connection's handler with the broker.
#[derive(Debug)]
pub(crate) struct Handler {
    pub(super) session: Session,
    pub(super) consumer: Consumer,
    pub(super) publisher: Publisher<Receipt>,
    /// Replies of one batch.
    pub(super) replies: Vec<u8>,
    /// Whether a CONFIRM marks duplicates.
    pub(crate) marks_duplicates: bool,
    pub(crate) first_use: FirstUse,
    /// The shortest interval of pings, if the client has asked for a longer idle timeout.
    pub(crate) ping_every_min: Duration,
}

impl Handler {
    pub(crate) fn new(session: Session, subscriptions: Arc<Subscriptions>) -> Self {
        Self {
            session,
            consumer: Consumer::new(subscriptions),
            publisher: Publisher::default(),
            replies: Vec::new(),
            marks_duplicates: false,
            first_use: FirstUse::default(),
            ping_every_min: Duration::ZERO,
        }
    }
}
