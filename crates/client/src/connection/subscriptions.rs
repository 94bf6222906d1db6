//! The client's subscriptions, indexed by number, so that they can be restored after a reconnect.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use courant_wire::binary::request;

use crate::connection::link::Link;
use crate::connection::task::Responder;
use crate::error::{EndOfSubscription, Refusal, RequestError};
use crate::message::Delivered;
use crate::subscription::Inbox;

/// All subscriptions of a client. Dropping this value notifies their readers.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    all: BTreeMap<u32, Entry>,
}

#[derive(Debug)]
struct Entry {
    inbox: Arc<Inbox>,
    /// The caller that is waiting for the broker to accept the subscription.
    answer: Option<Responder<()>>,
}

impl Subscriptions {
    pub(crate) fn add(&mut self, sub: u32, inbox: Arc<Inbox>, answer: Responder<()>) {
        self.all.insert(sub, Entry { inbox, answer: Some(answer) });
    }

    pub(crate) fn numbers(&self) -> Vec<u32> {
        self.all.keys().copied().collect()
    }

    /// Returns the subscriptions that no longer have a reader.
    pub(crate) fn left(&self) -> Vec<u32> {
        let left = self.all.iter().filter(|(_, entry)| entry.inbox.is_left());
        left.map(|(sub, _)| *sub).collect()
    }

    /// Appends the SUBSCRIBE frame for a subscription.
    pub(crate) fn write(&self, sub: u32, req: u32, link: &mut Link) {
        if let Some(entry) = self.all.get(&sub) {
            let mut frame = entry.inbox.subscribe.wire(sub);
            frame.is_worker &= link.knows_workers;
            // invariant: the names were validated when the subscription was requested.
            let _ = request::subscribe(&mut link.out, req, &frame);
        }
    }

    /// Records that the broker accepted the subscription.
    pub(crate) fn made(&mut self, sub: u32) {
        if let Some(answer) = self.all.get_mut(&sub).and_then(|entry| entry.answer.take()) {
            // A caller that has stopped waiting drops the subscription.
            let _ = answer.send(Ok(()));
        }
    }

    /// Records that the broker rejected the subscription.
    pub(crate) fn refused(&mut self, sub: u32, refusal: Refusal) {
        let Some(entry) = self.all.remove(&sub) else { return };
        match entry.answer {
            Some(answer) => drop(answer.send(Err(RequestError::Refused(refusal)))),
            None => entry.inbox.end(EndOfSubscription::Refused(refusal)),
        }
    }

    /// Records that the broker canceled the subscription.
    pub(crate) fn cancelled(&mut self, sub: u32, reason: &str) {
        if let Some(entry) = self.all.remove(&sub) {
            entry.inbox.end(EndOfSubscription::Cancelled(reason.to_owned()));
        }
    }

    /// Removes a subscription and returns its unread messages.
    pub(crate) fn remove(&mut self, sub: u32) -> Option<VecDeque<Delivered>> {
        self.all.remove(&sub).map(|entry| entry.inbox.clear())
    }

    /// Discards unread messages after a disconnect, because they will be redelivered. Live
    /// subscriptions keep theirs.
    pub(crate) fn clear(&self) {
        for entry in self.all.values().filter(|entry| !entry.inbox.subscribe.is_live()) {
            entry.inbox.clear();
        }
    }

    /// Returns the inbox of a subscription.
    pub(crate) fn inbox(&self, sub: u32) -> Option<&Inbox> {
        self.all.get(&sub).map(|entry| &*entry.inbox)
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for entry in self.all.values() {
            entry.inbox.end(EndOfSubscription::Closed);
        }
    }
}
