//! Chooses where the operations of an MQTT connection run.
//!
//! All MQTT state is on shard 0. A node's home calls that shard's leader, where `link_end.rs` runs
//! the same method on the link's session. Topics, and the queues behind `$queue/`, can belong to
//! any shard.

mod close;
mod publish;
mod records;
mod replay;

pub use close::{Closing, SessionEnd};
pub use publish::{Attempt, SingleMessage, WillMessage};

use super::link_end::{CheckTopics, CountClients, OpenClient, SetMembership, SetWill, TakeSysTurn};
use super::linked::{Adapter, ClientCounts, DeleteMqttState};
use super::{ClientIdGuard, ClientState, Persistent, Reconnect, StoredWill, WillId};
use crate::error::Refused;
use crate::session::Session;
use crate::session::call::Call as _;
use courant_engine::{Overflow, QueueOptions, QueuePolicies, Refusal};
use std::sync::Weak;
use std::sync::atomic::Ordering;

/// The shard that has the MQTT state.
const STATE_SHARD: u16 = 0;

#[doc(hidden)]
impl Persistent {
    /// Lets the clients of homes in. Call it after [`Wills::recover`](super::Wills::recover).
    pub fn set_adapter(&self, adapter: Weak<dyn Adapter>) {
        self.common.adapter.send_replace(Some(adapter));
    }

    /// Returns true if the broker is the leader of a cluster.
    pub fn is_replicated(&self) -> bool {
        self.shard.is_replicated()
    }

    /// Runs [`ClientState::open`], and makes the session the holder of its client ID. A home first
    /// takes the ID from the connections of other nodes.
    pub async fn open_client(
        &self,
        session: &mut Session,
        id_guard: &ClientIdGuard,
        is_clean: bool,
        lifetime: (u32, u64),
    ) -> Result<ClientState, Refusal> {
        let state = if session.is_at_home() {
            let state = session.router.send_to_leader(&OpenClient { is_clean, lifetime }).await??;
            session.grant_queues(&state.queues());
            state
        } else {
            let client_id = session.local().outbox.client.id.clone();
            ClientState::open(session, &client_id, is_clean, lifetime).await?
        };
        id_guard.hold(
            &session.local().outbox,
            &session.local().reporter.party.user,
            lifetime.0 > 0,
        );
        id_guard.tell_will(if state.is_resumed() { Reconnect::Resumed } else { Reconnect::Clean });
        Ok(state)
    }

    /// Returns the settings for the queue of a session that is not persistent.
    pub fn temporary_queue_settings(&self, session: &Session) -> QueuePolicies {
        let options = QueueOptions { durable: false, exclusive: true, ..QueueOptions::default() };
        let mut settings = QueuePolicies::from(options);
        settings.max_priority = 0;
        if session.is_at_home() {
            // The queue is normally on disk, where no share of memory limits a stalled client.
            settings.options.max_length = Some(self.session_limits().max_length);
            settings.options.overflow = Overflow::DropOldest;
        }
        settings
    }

    /// Stores, replaces or removes the will of a connection, and waits until that is on disk.
    pub async fn set_will(
        &self,
        session: &mut Session,
        id: &mut Option<WillId>,
        will: Option<&StoredWill>,
    ) -> Result<(), Refusal> {
        if session.is_at_home() {
            *id = session.router.send_to_leader(&SetWill { will: will.cloned() }).await??;
            return Ok(());
        }
        if let Some(id) = id.take() {
            self.wills().await?.remove(id).await?;
        }
        if let Some(will) = will {
            *id = Some(self.wills().await?.add(will).await?);
        }
        match session.sync_settles().await {
            Err(Refusal::DiskFull) if will.is_some() => Ok(()),
            synced => synced,
        }
    }

    /// Runs [`Groups::join`](super::Groups::join) or [`Groups::leave`](super::Groups::leave).
    pub async fn set_membership(
        &self,
        session: &mut Session,
        queue_of: impl Fn(&str) -> Option<String> + Send + Sync,
        (group, state_queue): (&str, &str),
        is_member: bool,
    ) -> Result<(), Refusal> {
        if session.is_at_home() {
            return session
                .router
                .send_to_leader(&SetMembership { queues: (group, state_queue), is_member })
                .await?;
        }
        let groups = self.groups_by(&queue_of).await?;
        if is_member {
            groups.join(group, state_queue).await
        } else {
            groups.leave(group, state_queue).await
        }
    }

    /// Counts the clients of all nodes.
    pub async fn client_counts(&self, session: &mut Session) -> Result<ClientCounts, Refusal> {
        if session.is_at_home() {
            return session.router.send_to_leader(&CountClients).await?;
        }
        let (retained, sessions) = (self.retained().await?.count(), self.session_totals());
        Ok(ClientCounts { retained, sessions, connected: self.client_ids.connected() })
    }

    /// Returns true for one caller in each interval, so that only one node publishes `$SYS`.
    pub async fn take_sys_turn(
        &self,
        session: &mut Session,
        interval_ms: u64,
    ) -> Result<bool, Refusal> {
        if session.is_at_home() {
            return session.router.send_to_leader(&TakeSysTurn { interval_ms }).await?;
        }
        let now_ms = session.now_ms();
        let next = |due_ms| (due_ms <= now_ms).then_some(now_ms + interval_ms - interval_ms / 20);
        Ok(self.sys_due_ms.try_update(Ordering::SeqCst, Ordering::SeqCst, next).is_ok())
    }
}

impl Session {
    /// Returns true if a subscription to this queue would wait for an election, and so stop the
    /// client's other subscriptions too. None of them works without [`STATE_SHARD`].
    #[doc(hidden)]
    pub fn would_await_leader(&self, queue: &str) -> bool {
        let shard = self.owner(queue);
        shard != STATE_SHARD && !self.has_leader(shard)
    }

    /// Tells the leader of a home's client to run [`Self::check_topics_on_delivery`].
    pub(super) fn check_topics_at_leader(&self) {
        self.router.link_of_home().inspect(|link| link.notify(&CheckTopics.request()));
    }

    /// Deletes the MQTT state of a namespace that is being deleted.
    #[doc(hidden)]
    pub async fn delete_mqtt_state(&mut self) -> Result<(), Refused> {
        match self.router.call(DeleteMqttState).await {
            // An earlier release has such state only in `/`.
            Err(Refusal::NotSupported) => Ok(()),
            deleted => deleted?,
        }
    }
}
