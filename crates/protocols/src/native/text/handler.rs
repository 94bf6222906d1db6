//! The state that the commands of a connection share after CONNECT.

use crate::consumer::Consumer;
use crate::native::first_use::FirstUse;
use crate::native::text::ordinals::Ordinals;
use crate::native::text::publish::Receipt;
use crate::native::text::transaction::Transaction;
use crate::publish::Publisher;
use crate::subscriptions::Subscriptions;
use courant::Session;
use courant_wire::text::reply;
use std::sync::Arc;
use std::time::Duration;

/// The state of one connection's handler with the broker.
#[derive(Debug)]
pub(crate) struct Handler {
    pub(crate) session: Session,
    /// Replies that are not on their way yet.
    pub(crate) replies: Vec<u8>,
    /// Whether a command without a token gets an OK.
    pub(crate) is_verbose: bool,
    pub(crate) consumer: Consumer,
    pub(super) publisher: Publisher<Receipt>,
    pub(crate) ordinals: Ordinals,
    /// What waits for COMMIT, between BEGIN and that.
    pub(crate) transaction: Option<Transaction>,
    pub(crate) first_use: FirstUse,
    /// The shortest interval of pings, if the client has asked for a longer idle timeout.
    pub(crate) ping_every_min: Duration,
}

impl Handler {
    pub(crate) fn new(session: Session, subscriptions: Arc<Subscriptions>) -> Self {
        Self {
            session,
            replies: Vec::new(),
            is_verbose: true,
            consumer: Consumer::new(subscriptions),
            publisher: Publisher::default(),
            ordinals: Ordinals::default(),
            transaction: None,
            first_use: FirstUse::default(),
            ping_every_min: Duration::ZERO,
        }
    }

    pub(crate) fn write_ok(&mut self, req: Option<&[u8]>) {
        match req {
            Some(req) => reply::ok_req(&mut self.replies, req),
            None if self.is_verbose => reply::ok(&mut self.replies),
            None => {}
        }
    }
}
