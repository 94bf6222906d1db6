//! The state that the commands of a connection share after CONNECT.

use crate::consumer::Consumer;
use crate::native::binary::publish::LastDestination;
use crate::subscriptions::Subscriptions;
use courant::Session;
use std::sync::Arc;

/// The state of one connection's handler with the broker.
#[derive(Debug)]
pub(crate) struct Handler {
    pub(super) session: Session,
    pub(super) consumer: Consumer,
    pub(super) last_destination: Option<LastDestination>,
    /// Replies of one batch.
    pub(super) replies: Vec<u8>,
    /// How many messages of the PUBLISH that comes next are published already: the others found no
    /// room.
    pub(super) published: usize,
}

impl Handler {
    pub(crate) fn new(session: Session, subscriptions: Arc<Subscriptions>) -> Self {
        Self {
            session,
            consumer: Consumer::new(subscriptions),
            last_destination: None,
            replies: Vec::new(),
            published: 0,
        }
    }
}
