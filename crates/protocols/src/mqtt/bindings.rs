//! Binds the client's queue to the topics that its filters match and its user may consume.
//!
//! A filter that is wider than the permissions gets a binding for each permitted part, so other
//! topics take no space in the session. Each delivery is then checked too, because a binding cannot
//! express every pattern, and because permissions change while messages are queued.

use std::collections::BTreeSet;
use std::sync::Arc;

use courant::{ALL_TOPICS, BindTo, Name, Refusal, Topology};

use super::handler::Handler;
use super::problem::Problem;
use super::subscribe::Way;
use super::topic::{binds, filter_of, key_of};

impl Handler {
    /// Returns the keys of a filter's permitted parts, or `None` if all of it is permitted.
    pub(super) fn permitted_parts(&self, filter: &str) -> Option<BTreeSet<String>> {
        let parts = self.session.permitted_keys(&key_of(filter))?;
        Some(if filter.contains(['+', '#']) { parts } else { BTreeSet::new() })
    }

    fn keys_of(&self, filter: &str) -> BTreeSet<String> {
        self.permitted_parts(filter).unwrap_or_else(|| [key_of(filter)].into())
    }

    /// Starts to add the bindings of a filter. Fails if none of its topics is permitted.
    pub(super) async fn bind(&mut self, filter: &str) -> Result<(), Refusal> {
        let parts = self.permitted_parts(filter);
        if parts.as_ref().is_some_and(BTreeSet::is_empty) {
            // The failed check leaves the details for the error text.
            self.session.routed().allow_hearing(ALL_TOPICS, key_of(filter).as_bytes()).await?;
            return Err(Refusal::NotAllowed);
        } else if parts.is_some() {
            let namespace =
                Name::new(self.door.state.namespace().as_bytes()).map_err(|_| Refusal::BadName)?;
            let deliveries = Arc::clone(&self.deliveries);
            self.session.check_topics_on_delivery(move |user| {
                let mut state = deliveries.lock();
                if state.permissions.replace((user, namespace.clone())).is_some() {
                    (state.needs_rebinding, state.is_retry_due) = (true, true);
                    deliveries.bell.notify_one();
                }
            });
        }
        for key in parts.unwrap_or_else(|| [key_of(filter)].into()) {
            let (to, key) = (BindTo::Queue(self.state.queue()), key.as_bytes());
            self.session.start_change(Topology::Bind { exchange: ALL_TOPICS, to, key }).await?;
        }
        Ok(())
    }

    /// Removes the bindings that no subscription needs, of one filter or of the whole queue. Only
    /// the latter waits until that has taken effect.
    pub(super) async fn unbind(&mut self, filter: Option<&str>) -> Result<(), Refusal> {
        if filter.is_none() {
            self.session.finish_changes().await?;
        }
        let (mut keys, others) = match filter {
            Some(it) => (self.keys_of(it), self.deliveries.lock().filters.overlapping(it)),
            None => (
                self.session.bound_topics(self.state.queue()).await?,
                self.subscriptions.keys().cloned().collect(),
            ),
        };
        for other in others {
            match self.subscriptions.get(&other) {
                Some((Way::Queue, _)) => {
                    for key in self.keys_of(&other) {
                        keys.remove(&key);
                    }
                }
                Some((Way::Suspended, _)) => {
                    keys.retain(|key| !binds(&other, &filter_of(key)));
                }
                _ => {}
            }
        }
        for key in keys {
            let (to, key) = (BindTo::Queue(self.state.queue()), key.as_bytes());
            let unbind = Topology::Unbind { exchange: ALL_TOPICS, to, key };
            match self.session.start_change(unbind).await {
                Err(Refusal::NoSuchBinding | Refusal::NoSuchExchange | Refusal::BadBinding) => {}
                done => done?,
            }
        }
        if filter.is_none() { self.session.finish_changes().await } else { Ok(()) }
    }

    /// Updates the bindings if the permissions have changed.
    pub(super) async fn rebind(&mut self) -> Result<(), Problem> {
        if !std::mem::take(&mut self.deliveries.lock().needs_rebinding) {
            return Ok(());
        }
        let queued = self.subscriptions.iter().filter(|(_, (way, _))| *way == Way::Queue);
        for filter in queued.map(|(filter, _)| filter.clone()).collect::<Vec<_>>() {
            self.bind(&filter).await.map_err(|refusal| self.explain(&filter, refusal))?;
        }
        self.unbind(None).await?;
        self.deliveries.lock().release_withheld();
        Ok(())
    }
}
