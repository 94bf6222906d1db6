//! Receives the deliveries of a webhook's session.
//!
//! A message counts as buffered for the session until it has been written to the endpoint. The
//! broker's limits on outboxes therefore also limit the memory of webhooks.

use super::request::Content;
use courant::push::PushDefinition;
use courant::{Alarm, Cause, Client, Flush, Handle, Message, Outlet, Refusal, Tag};
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Notify, watch};

/// The size from which freeing a message wakes the task, so that deliveries resume at once.
const LARGE_BYTES: usize = 16 << 10;

/// Identifies the delivery of a message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub(super) handle: Handle,
    /// The attempt number, starting at 1.
    pub(super) number: u16,
}

/// The memory that the deliveries of a session hold.
#[derive(Default)]
struct Account {
    bytes: AtomicUsize,
    /// Wakes the webhook's task.
    news: Notify,
}

/// A message that has not been sent yet.
pub(super) struct Delivery {
    pub(super) attempt: Attempt,
    content: Content,
    account: Arc<Account>,
}

impl Borrow<Content> for Delivery {
    fn borrow(&self) -> &Content {
        &self.content
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let bytes = self.content.bytes.len();
        let before = self.account.bytes.fetch_sub(bytes, Ordering::SeqCst);
        if bytes >= LARGE_BYTES || before == bytes {
            self.account.news.notify_one();
        }
    }
}

#[derive(Default)]
struct Arrived {
    deliveries: Vec<Delivery>,
    /// Whether the broker has canceled the subscription or closed the session.
    is_ended: bool,
}

/// The task's end of a session's deliveries.
#[derive(Clone, Default)]
pub(super) struct Inbox {
    /// The definition under which messages are encoded.
    pub(super) push: watch::Sender<Arc<PushDefinition>>,
    arrived: Arc<Mutex<Arrived>>,
    account: Arc<Account>,
}

impl Inbox {
    /// Returns the outlet that fills this inbox.
    pub(super) fn outlet(&self, client: Client) -> Box<dyn Outlet> {
        let (push, arrived) = Default::default();
        Box::new(Intake { inbox: self.clone(), client, push, arrived })
    }

    /// Appends the new deliveries to `waiting`. Returns false if the subscription has ended.
    pub(super) fn take(&self, waiting: &mut VecDeque<Delivery>) -> bool {
        let mut arrived = self.arrived.lock();
        waiting.extend(arrived.deliveries.drain(..));
        !arrived.is_ended
    }

    /// Waits until something has arrived, or memory has been freed.
    pub(super) async fn news(&self) {
        self.account.news.notified().await;
    }
}

/// The session's end. It collects events, and passes them on with one lock per flush.
struct Intake {
    inbox: Inbox,
    client: Client,
    /// The definition for the current batch.
    push: Arc<PushDefinition>,
    arrived: Arrived,
}

impl Outlet for Intake {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn deliver(&mut self, _: Tag, message: &Message<'_>) {
        if self.arrived.deliveries.is_empty() {
            self.push = Arc::clone(&self.inbox.push.borrow());
        }
        let (content, account) =
            (Content::of(message, &self.push), Arc::clone(&self.inbox.account));
        account.bytes.fetch_add(content.bytes.len(), Ordering::SeqCst);
        let handle = Handle { seq: message.id.seq, lease: message.lease };
        let attempt = Attempt { handle, number: message.attempt };
        self.arrived.deliveries.push(Delivery { attempt, content, account });
    }

    fn cancelled(&mut self, _: Tag, _: Cause) {
        self.arrived.is_ended = true;
    }

    fn blocked(&mut self, _: Alarm) {}

    fn unblocked(&mut self) {}

    fn refused(&mut self, _: Refusal) {
        self.arrived.is_ended = true;
    }

    fn bytes(&mut self, _: &mut Vec<u8>) {}

    fn held_bytes(&self) -> usize {
        self.inbox.account.bytes.load(Ordering::SeqCst)
    }

    fn flush(&mut self) -> Flush {
        if self.arrived.is_ended || !self.arrived.deliveries.is_empty() {
            let mut shared = self.inbox.arrived.lock();
            shared.deliveries.append(&mut self.arrived.deliveries);
            shared.is_ended |= std::mem::take(&mut self.arrived.is_ended);
            drop(shared);
            self.inbox.account.news.notify_one();
        }
        Flush::Done
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}
