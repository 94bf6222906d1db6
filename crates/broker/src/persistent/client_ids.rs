//! Gives each MQTT client ID to one connection at a time. A new connection takes the ID over.

use crate::delivery::client_info::Client;
use crate::delivery::link::frame::{event, put};
use crate::shard::Shard;
use crate::stats::losses::Loss;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use courant_engine::Refusal;
use parking_lot::Mutex;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard, oneshot};

use crate::delivery::outbox::Outbox;

/// Indicates to a delayed will how its client has reconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reconnect {
    /// The client resumed its session, which cancels the will.
    Resumed,
    /// The client started a new session, so the will is due.
    Clean,
}

#[derive(Debug, Default)]
struct Entry {
    turn: Arc<Turn<()>>,
    holder: Mutex<Option<Holder>>,
    /// The number of connections that wait for the ID.
    waiting: AtomicUsize,
    will: Mutex<Option<oneshot::Sender<Reconnect>>>,
}

/// The connection that uses a client ID.
#[derive(Debug)]
struct Holder {
    outbox: Arc<Outbox>,
    /// Empty if the broker had no users when the client connected.
    user: String,
    is_persistent: bool,
}

/// The client IDs that are in use or have a delayed will.
#[derive(Debug, Default)]
pub struct ClientIds {
    entries: Mutex<HashMap<Box<str>, Arc<Entry>>>,
}

/// The exclusive use of a client ID, until this value is dropped.
#[derive(Debug)]
pub struct ClientIdGuard {
    all: Arc<ClientIds>,
    client_id: Box<str>,
    entry: Arc<Entry>,
    _turn: OwnedMutexGuard<()>,
}

// These traits are part of the released API, and the mutex of `parking_lot` lacks them.
impl std::panic::UnwindSafe for ClientIds {}
impl std::panic::RefUnwindSafe for ClientIds {}

impl ClientIds {
    /// Takes a client ID, and waits until the connection that used it has ended. Fails without
    /// disturbing that connection if it belongs to another user.
    pub async fn take(
        self: &Arc<Self>,
        client_id: &str,
        user: &str,
    ) -> Result<ClientIdGuard, Refusal> {
        let entry = {
            let mut entries = self.entries.lock();
            let entry = entries.entry(client_id.into()).or_default();
            if entry.is_foreign(user) {
                return Err(Refusal::NotAllowed);
            }
            Arc::clone(entry)
        };
        let waiting = Waiting::begin(&entry);
        entry.close_holder();
        let turn = Arc::clone(&entry.turn).lock_owned().await;
        drop(waiting);
        let client_id = client_id.into();
        let guard = ClientIdGuard { all: Arc::clone(self), client_id, entry, _turn: turn };
        if guard.entry.waiting.load(Ordering::SeqCst) > 0 {
            return Err(Refusal::TakenOver);
        }
        Ok(guard)
    }

    /// Returns true if a connection uses a client ID.
    pub fn is_held(&self, client_id: &str) -> bool {
        self.entries.lock().get(client_id).is_some_and(|entry| entry.holder.lock().is_some())
    }

    /// Closes the connection that uses a client ID, unless it belongs to another user.
    pub(crate) fn close(&self, client_id: &str, user: &str) {
        let entry = self.entries.lock().get(client_id).cloned();
        entry.filter(|it| !it.is_foreign(user)).inspect(|it| it.close_holder());
    }

    /// Returns the number of connected clients, and how many of them have a persistent session.
    pub fn connected(&self) -> (u64, u64) {
        let entries = self.entries.lock();
        let holders =
            entries.values().filter_map(|it| it.holder.lock().as_ref().map(|it| it.is_persistent));
        holders.fold((0, 0), |(all, persistent), is| (all + 1, persistent + u64::from(is)))
    }

    /// Removes the entry of a client ID after its delayed will has been published.
    pub fn forget_will(&self, client_id: &str) {
        let mut entries = self.entries.lock();
        if entries.get(client_id).is_some_and(|entry| Arc::strong_count(entry) == 1) {
            entries.remove(client_id);
        }
    }
}

/// Counts a connection as waiting, also if its future is dropped by a timeout.
struct Waiting<'a>(&'a Entry);

impl<'a> Waiting<'a> {
    fn begin(entry: &'a Entry) -> Self {
        entry.waiting.fetch_add(1, Ordering::SeqCst);
        Self(entry)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Entry {
    fn is_foreign(&self, user: &str) -> bool {
        self.holder.lock().as_ref().is_some_and(|it| !it.user.is_empty() && it.user != user)
    }

    fn close_holder(&self) {
        if let Some(Holder { outbox, .. }) = &*self.holder.lock() {
            if outbox.linked.get().is_some() {
                // The client's node still needs the link, to store the session.
                let mut frame = Vec::new();
                put(&mut frame, event::TAKEN_OVER, |_| {});
                outbox.notice(&frame);
            } else {
                outbox.close(Refusal::TakenOver);
            }
            outbox.flush();
        }
    }
}

impl ClientIdGuard {
    /// Registers the connection that is closed when another one takes the ID.
    pub fn hold(&self, outbox: &Arc<Outbox>, user: &str, is_persistent: bool) {
        let holder = Holder { outbox: Arc::clone(outbox), user: user.to_owned(), is_persistent };
        *self.entry.holder.lock() = Some(holder);
        if self.entry.waiting.load(Ordering::SeqCst) > 0 {
            self.entry.close_holder();
        }
    }

    /// Registers a delayed will. The receiver completes when the client connects again.
    pub fn leave_will(&self) -> oneshot::Receiver<Reconnect> {
        let (sender, receiver) = oneshot::channel();
        *self.entry.will.lock() = Some(sender);
        receiver
    }

    /// Tells the delayed will of an earlier connection that the client is back.
    pub fn tell_will(&self, reconnect: Reconnect) {
        if let Some(will) = self.entry.will.lock().take() {
            let _ = will.send(reconnect);
        }
    }
}

impl Drop for ClientIdGuard {
    fn drop(&mut self) {
        *self.entry.holder.lock() = None;
        let mut entries = self.all.entries.lock();
        // The map has one reference, and this guard the other.
        let is_last = Arc::strong_count(&self.entry) <= 2;
        let has_will = self.entry.will.lock().as_ref().is_some_and(|will| !will.is_closed());
        if is_last && !has_will {
            entries.remove(&self.client_id);
        }
    }
}

/// Counts and logs that a user has tried another user's client ID.
pub(super) fn report_foreign_id(shard: &Shard, client: &Client, (user, namespace): (&str, &str)) {
    let loss = Loss::Denied { protocol: client.door, permission: "client-id" };
    shard.losses.note(loss, &client.party(user, namespace), &client.id, 1);
}
