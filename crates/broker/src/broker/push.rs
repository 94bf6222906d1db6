//! The methods with which a sender runs the push subscriptions.

use super::Broker;
use crate::delivery::client_info::Client;
use crate::delivery::outlet::{Discard, Outlet};
use crate::push::{PushDefinition, PushSender, PushStatus, stored};
use crate::session::Session;
use crate::stats::components::Reading;
use courant_engine::{Presence, Principal, Refusal};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::watch;

/// The user name of a subscription without an owner, and the protocol name in lists.
const PUSH: &str = "push";

impl Broker {
    /// Registers the sender of push subscriptions, in place of any other. The broker keeps a weak
    /// reference, so the registration ends when the sender is dropped.
    pub fn set_push_sender(&self, sender: &Arc<dyn PushSender>) {
        self.inner.shard.pushes.set_sender(sender);
    }

    /// Returns the push subscriptions of all namespaces, including the paused ones.
    pub fn push_definitions(&self) -> Vec<PushDefinition> {
        let shard = &self.inner.shard;
        let all: Vec<_> = shard.lock().engine.pushes().collect();
        let all = all.iter().filter_map(|(space, name, push)| stored::decode(space, name, push));
        let all: Vec<_> = all.collect();
        let ids: HashSet<_> = all.iter().map(|push| push.id.as_str()).collect();
        shard.pushes.prune(|id| ids.contains(id));
        all
    }

    /// Returns a receiver that is notified after a push subscription was set or deleted, and after
    /// users or roles changed. Call this before [`Self::push_definitions`] to miss no change.
    ///
    /// The creation of a queue causes no notification, so retry a missing queue periodically.
    pub fn push_changes(&self) -> watch::Receiver<()> {
        self.inner.shard.pushes.changes()
    }

    /// Returns the status to which the sender reports. It is the same for every version of a
    /// definition, until the subscription is deleted.
    pub fn push_status(&self, push: &PushDefinition) -> Arc<PushStatus> {
        self.inner.shard.pushes.status(&push.id)
    }

    /// Starts a session with the current permissions of the subscription's owner. Session limits
    /// do not apply. The outlet's client must be the one from [`Self::push_client`].
    ///
    /// Fails with [`Refusal::AccessRevoked`] if the owner no longer exists, and with
    /// [`Refusal::NotAllowed`] if the owner may no longer configure the subscription or consume its
    /// queue. Later changes of permissions affect the session like any other. After a notification
    /// from [`Self::push_changes`], also call [`Self::check_push_owner`].
    pub fn attach_push(
        &self,
        push: &PushDefinition,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        let principal = self.push_principal(push)?;
        let session = self.attach_as(&push.namespace, &principal, outlet, Presence::Internal)?;
        let queue = push.queue.as_deref();
        let allowed =
            self.inner.shard.lock().engine.may_set_push(session.local().id, &push.name, queue);
        allowed.map(|_| session)
    }

    /// Checks that the owner still exists, may configure the subscription, and may consume its
    /// queue if it has one. The errors are those of [`Self::attach_push`].
    pub fn check_push_owner(&self, push: &PushDefinition) -> Result<(), Refusal> {
        self.attach_push(push, Box::new(Discard(Self::push_client(push)))).map(drop)
    }

    /// Returns the description of the client for the outlet of [`Self::attach_push`].
    pub fn push_client(push: &PushDefinition) -> Client {
        Client { id: push.client_id.as_str().into(), door: PUSH, ..Client::default() }
    }

    /// Pauses a subscription durably, for example after a 410 response, and keeps its owner.
    /// `reason` is shown until it is resumed, and must not contain the text of a response.
    ///
    /// This does nothing if the subscription was deleted or its URL has changed since `push` was
    /// read.
    pub async fn pause_push(&self, push: &PushDefinition, reason: &str) -> Result<(), Refusal> {
        let principal = Arc::new(Principal::unrestricted(PUSH));
        let mut own = self.internal_session(&push.namespace, &principal, Client::default())?;
        own.session().local_mut().pause_push_because(push, reason).await
    }

    /// Returns the metrics of the push subscriptions in the namespaces that `is_visible` selects.
    pub fn push_readings(&self, is_visible: impl Fn(&str) -> bool) -> Vec<Reading> {
        let mut all = self.push_definitions();
        all.retain(|push| is_visible(&push.namespace));
        self.inner.shard.pushes.readings(&all)
    }

    /// Makes the overview and the push subscriptions report that this broker is a restore drill.
    #[doc(hidden)]
    pub fn report_drill(&self) {
        let _ = self.inner.shard.pushes.drill.set(crate::push::DRILL);
    }

    /// Returns the wall clock in milliseconds since 1970.
    pub fn wall_clock_ms(&self) -> u64 {
        self.inner.shard.clock.wall_ms()
    }

    fn push_principal(&self, push: &PushDefinition) -> Result<Arc<Principal>, Refusal> {
        match &push.owner {
            Some(user) => self.principal_of_owner(user),
            None => Ok(Arc::new(Principal::unrestricted(PUSH))),
        }
    }
}
