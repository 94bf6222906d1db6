//! The state that the commands of a connection share after CONNECT.

use crate::consumer::Consumer;
use crate::native::binary::publish::LastDestination;
use crate::native::first_use::FirstUse;
use crate::subscriptions::Subscriptions;
use courant::Session;
use std::sync::Arc;
use std::time::Duration;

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
            last_destination: None,
            replies: Vec::new(),
            published: 0,
            marks_duplicates: false,
            first_use: FirstUse::default(),
            ping_every_min: Duration::ZERO,
        }
    }
}
