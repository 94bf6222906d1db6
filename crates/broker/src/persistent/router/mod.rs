//! Chooses where the operations of an MQTT connection run.
//!
//! All MQTT state is on shard 0. A node's home calls that shard's leader, where `link_end.rs` runs
//! the same method on the link's session. Topics, and the queues behind `$queue/`, can belong to
//! any shard.

pub(super) mod close;
pub(super) mod publish;
mod records;
mod replay;

use super::link_end::{CheckTopics, CountClients, OpenClient, SetMembership, SetWill, TakeSysTurn};
use super::session::expires_ms;
use super::{ClientIdGuard, ClientState, Persistent, Reconnect, SessionTotals, StoredWill, WillId};
use crate::error::Refused;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::{
    Operation, Overflow, Principal, QueueOptions, QueuePolicies, Refusal, Topology,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// The shard that has the MQTT state.
const STATE_SHARD: u16 = 0;

/// The part of the MQTT adapter that the clients of all nodes need on the leader.
#[doc(hidden)]
pub trait Adapter: Send + Sync {
    /// Returns the queue of a filter's group, or `None` if the filter is not shared.
    fn group_queue(&self, namespace: &str, filter: &str) -> Option<String>;

    /// Publishes a will in the background.
    fn leave_will(self: Arc<Self>, namespace: &str, will: LeftWill);
}

/// The will of a connection that has ended.
#[doc(hidden)]
#[derive(Debug)]
pub struct LeftWill {
    pub id: WillId,
    pub stored: StoredWill,
    /// `None` if its user no longer exists.
    pub principal: Option<Arc<Principal>>,
    pub id_guard: ClientIdGuard,
    /// Whether the cluster has ended the connection, so that the client will probably be back.
    pub is_outage: bool,
}

/// The figures of all MQTT clients.
#[doc(hidden)]
#[derive(Debug, Serialize, Deserialize)]
pub struct ClientCounts {
    pub retained: usize,
    pub sessions: SessionTotals,
    /// The result of [`ClientIds::connected`](super::ClientIds::connected).
    pub connected: (u64, u64),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SetSessionExpiry<'a> {
    #[serde(borrow)]
    pub(crate) queues: [&'a str; 2],
    pub(crate) expiry_s: u32,
}

impl Call<Session> for SetSessionExpiry<'_> {
    const NAME: &'static str = "set_session_expiry_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Connection
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { queues, expiry_s } = self;
        let expires_ms = expires_ms(expiry_s);
        for queue in queues {
            let mut settings = session.queue_policies(queue, Operation::Inspect)?;
            if settings.expires_ms != expires_ms {
                settings.options.expires_ms = expires_ms;
                session.start_change(Topology::ChangeQueue(queue, &settings)).await?;
            }
        }
        session.finish_changes().await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListTopicKeys<'a> {
    pub(crate) queue: &'a str,
}

impl Call for ListTopicKeys<'_> {
    const NAME: &'static str = "topic_keys_at";
    type Reply = BTreeSet<String>;

    fn place(&self) -> Place<'_> {
        Place::Connection
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.topic_keys(self.queue)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteMqttState;

impl Call for DeleteMqttState {
    const NAME: &'static str = "delete_mqtt_state_at";
    type Reply = Result<(), Refused>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.permit_namespace_deletion()?;
        let root = session.shard.mqtt_state.get().and_then(Weak::upgrade);
        let root: Arc<Persistent> =
            root.and_then(|it| it.downcast().ok()).ok_or(Refusal::Closing)?;
        Ok(root.of(&session.reporter.party.namespace).delete_all().await?)
    }
}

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
    pub fn clean_queue_settings(&self, session: &Session) -> QueuePolicies {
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
        Ok(self.sys_due_ms.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next).is_ok())
    }
}

impl Session {
    /// Returns true if a subscription to this queue would wait for an election, and so stop the
    /// client's other subscriptions too. No subscription can do without the shard of the MQTT state.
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
