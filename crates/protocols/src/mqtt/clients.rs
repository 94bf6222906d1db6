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
    /// Its connection, and whether its session is kept.
    holder: Mutex<Option<(Arc<Outbox>, bool)>>,
    /// How many wait for it.
    waiting: AtomicUsize,
    will: Mutex<Option<oneshot::Sender<Reconnect>>>,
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
    /// Waits until the connection has ended that has a client id.
    pub(super) async fn take(self: &Arc<Self>, owner: &Owner) -> Result<ClientIdGuard, Refusal> {
        let place = Arc::clone(lock(&self.places).entry(owner.clone()).or_default());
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
            if let Some(is_kept) = lock(&place.holder).as_ref().map(|(_, is_kept)| *is_kept) {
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
        if let Some((holder, _)) = &*lock(&self.holder) {
            holder.close(Refusal::TakenOver);
            holder.flush();
        }
    }
}

impl ClientIdGuard {
    /// Says who is closed when somebody else comes.
    pub(super) fn hold(&self, outbox: &Arc<Outbox>, is_kept: bool) {
        *lock(&self.place.holder) = Some((Arc::clone(outbox), is_kept));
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
