//! What a home and its leader exchange about MQTT clients, apart from the calls of `link_end.rs`.

use super::session::expires_ms;
use super::{ClientIdGuard, Persistent, SessionTotals, StoredWill, WillId};
use crate::error::Refused;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::{Operation, Principal, Refusal, Topology};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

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
    /// The last version of a retained message that does not count as newer than the connection.
    /// `None` stands for the current one.
    pub version: Option<u64>,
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
