//! Who is connected: a client id belongs to one connection at a time, and the last one gets it.

use courant::{Outbox, Refusal};
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard, oneshot};

/// A namespace, and the id of a client there.
pub(super) type Owner = (Box<str>, Box<str>);

/// What a will that waits is told when its client comes again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reconnect {
    /// The session goes on.
    Back,
    /// It begins anew.
    Anew,
}

/// A client id.
#[derive(Debug, Default)]
struct Place {
    /// Who has it.
    turn: Arc<Turn<()>>,
    holder: Mutex<Option<Holder>>,
    /// How many wait for it.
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

/// All client ids that somebody has.
#[derive(Debug, Default)]
pub(super) struct Clients {
    places: Mutex<HashMap<Owner, Arc<Place>>>,
}

/// A client id that a connection has, as long as it keeps this.
#[derive(Debug)]
pub(super) struct ClientIdGuard {
    clients: Arc<Clients>,
    owner: Owner,
    place: Arc<Place>,
    _turn: OwnedMutexGuard<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Clients {
    /// Takes a client ID, and waits until the connection that used it has ended. Fails without
    /// disturbing that connection if it belongs to another user.
    pub(super) async fn take(
        self: &Arc<Self>,
        owner: &Owner,
        user: &str,
    ) -> Result<ClientIdGuard, Refusal> {
        let place = {
            let mut places = lock(&self.places);
            let place = places.entry(owner.clone()).or_default();
            if lock(&place.holder).as_ref().is_some_and(|it| !it.user.is_empty() && it.user != user)
            {
                return Err(Refusal::NotAllowed);
            }
            Arc::clone(place)
        };
        place.waiting.fetch_add(1, Ordering::SeqCst);
        place.close_holder();
        let turn = Arc::clone(&place.turn).lock_owned().await;
        place.waiting.fetch_sub(1, Ordering::SeqCst);
        let (clients, owner) = (Arc::clone(self), owner.clone());
        let id_guard = ClientIdGuard { clients, owner, place, _turn: turn };
        if id_guard.place.waiting.load(Ordering::SeqCst) > 0 {
            return Err(Refusal::TakenOver);
        }
        Ok(id_guard)
    }

    /// How many are connected, and how many of so many kept sessions are not.
    pub(super) fn count(&self, kept: u64) -> (u64, u64) {
        let places = lock(&self.places);
        let (mut connected, mut kept_here) = (0, 0);
        for place in places.values() {
            if let Some(is_kept) = lock(&place.holder).as_ref().map(|it| it.is_persistent) {
                connected += 1;
                kept_here += u64::from(is_kept);
            }
        }
        (connected, kept.saturating_sub(kept_here))
    }

    /// Leaves a will behind: it hears when its client comes again.
    pub(super) fn leave_will(&self, owner: &Owner) -> oneshot::Receiver<Reconnect> {
        let (sender, receiver) = oneshot::channel();
        let place = Arc::clone(lock(&self.places).entry(owner.clone()).or_default());
        *lock(&place.will) = Some(sender);
        receiver
    }

    /// A will that waited is published.
    pub(super) fn forget_will(&self, owner: &Owner) {
        let mut places = lock(&self.places);
        if places.get(owner).is_some_and(|place| Arc::strong_count(place) == 1) {
            places.remove(owner);
        }
    }
}

impl Place {
    fn close_holder(&self) {
        if let Some(Holder { outbox, .. }) = &*lock(&self.holder) {
            outbox.close(Refusal::TakenOver);
            outbox.flush();
        }
    }
}

impl ClientIdGuard {
    /// Says who is closed when somebody else comes.
    pub(super) fn hold(&self, outbox: &Arc<Outbox>, user: &str, is_persistent: bool) {
        let holder = Holder { outbox: Arc::clone(outbox), user: user.to_owned(), is_persistent };
        *lock(&self.place.holder) = Some(holder);
        if self.place.waiting.load(Ordering::SeqCst) > 0 {
            self.place.close_holder();
        }
    }

    /// Tells a will that waits that its client came.
    pub(super) fn tell_will(&self, came: Reconnect) {
        if let Some(will) = lock(&self.place.will).take() {
            let _ = will.send(came);
        }
    }
}

impl Drop for ClientIdGuard {
    fn drop(&mut self) {
        *lock(&self.place.holder) = None;
        let mut places = lock(&self.clients.places);
        // The list has one, and this.
        let is_last = Arc::strong_count(&self.place) <= 2;
        let has_will = lock(&self.place.will).as_ref().is_some_and(|will| !will.is_closed());
        if is_last && !has_will {
            places.remove(&self.owner);
        }
    }
}
