//! The operations of an MQTT connection that work both on a broker and on a node's home. A home
//! calls the leader of shard 0, where the same method then runs on the session of its link.
//!
//! That session holds the client ID and the will. It describes both to the home, so that the next
//! leader can take them over, and it passes the will to the leader's adapter when the link ends.

use super::replay::Step;
use super::session::expires_ms;
use super::{
    ClientIdGuard, ClientState, Persistent, Reconnect, ReplayStart, Retain, SessionTotals,
    StoredWill, WillId,
};
use crate::delivery::link::frame::{Fields, event};
use crate::delivery::link::journal::LinkState;
use crate::delivery::link::{Hello, decode, encode};
use crate::delivery::outlet::Tag;
use crate::error::Refused;
use crate::message::envelope;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::batch::{Received, put_messages, put_outcomes, read_outcome};
use crate::session::local::publish::{Backpressure, Outgoing, Published};
use crate::session::local::publish_mode::PublishMode;
use crate::session::local::way::{Outcome, Way};
use crate::session::router::consume::LinkFormat;
use crate::shard::phase::Phase;
use courant_engine::{Operation, Principal, Refusal, Topology};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long a call waits for the MQTT adapter of a new leader.
const ADAPTER_TIMEOUT: Duration = Duration::from_secs(5);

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

/// The leader's state for the client of a link.
pub(crate) struct LinkedClient {
    persistent: Arc<Persistent>,
    id_guard: Option<ClientIdGuard>,
    /// `None` if an earlier leader has stored the will.
    will: Option<StoredWill>,
    description: ClientDescription,
}

/// The part of that state that the home keeps for the next leader.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ClientDescription {
    queues: [String; 2],
    is_persistent: bool,
    checks_topics: bool,
    will: Option<WillId>,
}

impl LinkedClient {
    pub(crate) fn boxed(persistent: Arc<Persistent>) -> Box<dyn Any + Send + Sync> {
        Box::new(Self {
            persistent,
            id_guard: None,
            will: None,
            description: ClientDescription::default(),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OpenClient {
    is_clean: bool,
    lifetime: (u32, u64),
}

impl Call<Session> for OpenClient {
    const NAME: &'static str = "open_client_at";
    type Reply = Result<ClientState, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { is_clean, lifetime } = self;
        let (persistent, _) = session.leader_state().await?;
        let user = session.local().reporter.party.user.clone();
        let id_guard = persistent.take_client_id(&session.local().outbox.client, &user).await?;
        let mut state = persistent.open_client(session, &id_guard, is_clean, lifetime).await?;
        if session.local().may_be_repeated() {
            state.treat_as_new_if_empty();
        }
        session.update_client(|it| {
            it.id_guard = Some(id_guard);
            it.description.queues = state.queues().map(str::to_owned);
            it.description.is_persistent = lifetime.0 > 0;
        });
        Ok(state)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SetWill {
    will: Option<StoredWill>,
}

impl Call<Session> for SetWill {
    const NAME: &'static str = "set_will_at";
    type Reply = Result<Option<WillId>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { will } = self;
        let (persistent, _) = session.leader_state().await?;
        let mut id = session.linked_client().and_then(|it| it.description.will);
        let done = persistent.set_will(session, &mut id, will.as_ref()).await;
        session.update_client(|it| (it.description.will, it.will) = (id, will));
        done.map(|()| id)
    }
}

/// Publishes and retains a message. Returns its encoded outcome, or `None` under backpressure.
#[derive(Serialize, Deserialize)]
pub(crate) struct PublishRetained<'a> {
    #[serde(borrow)]
    message: &'a Bytes,
    mode: u8,
    #[serde(borrow)]
    retain: (&'a str, &'a Bytes),
}

impl Call<Session> for PublishRetained<'_> {
    const NAME: &'static str = "retain_at";
    type Reply = Result<Option<ByteBuf>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { message, mode, retain } = self;
        let (persistent, _) = session.leader_state().await?;
        session.local_mut().mode = PublishMode::decode(mode).0;
        let received = Received::read(session.local_mut(), message).ok_or(Refusal::NotSupported)?;
        let (mut headers, mut stored_headers) = (received.header_buffers(), Vec::new());
        let properties = received.properties(&mut headers);
        let message = received.messages(&properties).pop().ok_or(Refusal::NotSupported)?;
        let properties = &envelope::decode_properties(retain.1, &mut stored_headers);
        let retain = Retain { topic: retain.0, properties };
        let retained = persistent.retained().await?;
        let earlier;
        (session.local_mut().buffers.outcome_log, earlier) = session.local().begin_outcome_log(1);
        let earlier = earlier.and_then(|it| Some(it.first()?.result));
        let done = retained.publish_or_complete(session, message, retain, earlier, u64::MAX).await;
        session.forget_destinations();
        // The home finds the text of a denied message by itself.
        session.local().reporter.last.take();
        let Some(&result) = done?.ok().and(session.outcomes().first()) else { return Ok(None) };
        // Commit the value before the reply. The publisher stays connected through a leader
        // change, so it would not send a lost value again.
        if result.is_ok() {
            session.sync_settles().await?;
        }
        let (result, mut out) = (result.map(|it| Published { after: None, ..it }), Vec::new());
        put_outcomes(&mut out, &[Outcome { result, is_partial: false }]);
        Ok(Some(out.into()))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StartReplay;

impl Call<Session> for StartReplay {
    const NAME: &'static str = "replay_start_at";
    type Reply = Result<ReplayStart, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        session.leader_state().await?.0.replay_start(session).await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ContinueReplay<'a> {
    #[serde(borrow)]
    pub(crate) step: Step<'a>,
    pub(crate) tag: Tag,
}

impl Call<Session> for ContinueReplay<'_> {
    const NAME: &'static str = "replay_step_at";
    type Reply = Result<Option<String>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { step, tag } = self;
        let (persistent, format) =
            (session.leader_state().await?.0, LinkFormat::new(tag, session.local()));
        let next = step.run(persistent.retained().await?, session, &format).await?;
        session.published().await.map(|()| next)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SetMembership<'a> {
    #[serde(borrow)]
    queues: (&'a str, &'a str),
    is_member: bool,
}

impl Call<Session> for SetMembership<'_> {
    const NAME: &'static str = "set_membership_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { queues, is_member } = self;
        let (persistent, adapter) = session.leader_state().await?;
        let namespace = session.local().reporter.party.namespace.clone();
        let queue_of = |filter: &str| adapter.group_queue(&namespace, filter);
        persistent.set_membership(session, queue_of, queues, is_member).await
    }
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
pub(crate) struct CheckTopics;

impl Call<Session> for CheckTopics {
    const NAME: &'static str = "check_topics_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) {
        session.check_topics_on_delivery(drop);
        session.update_client(|it| it.description.checks_topics = true);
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

#[derive(Serialize, Deserialize)]
pub(crate) struct CountClients;

impl Call<Session> for CountClients {
    const NAME: &'static str = "client_counts_at";
    type Reply = Result<ClientCounts, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        session.leader_state().await?.0.client_counts(session).await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TakeSysTurn {
    interval_ms: u64,
}

impl Call<Session> for TakeSysTurn {
    const NAME: &'static str = "take_sys_turn_at";
    type Reply = Result<bool, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        session.leader_state().await?.0.take_sys_turn(session, self.interval_ms).await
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
            let state = session.delegate(OpenClient { is_clean, lifetime }).await??;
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

    /// Stores, replaces or removes the will of a connection, and waits until that is on disk.
    pub async fn set_will(
        &self,
        session: &mut Session,
        id: &mut Option<WillId>,
        will: Option<&StoredWill>,
    ) -> Result<(), Refusal> {
        if session.is_at_home() {
            *id = session.delegate(SetWill { will: will.cloned() }).await??;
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

    /// Runs [`Retained::publish`](super::Retained::publish).
    pub async fn retain(
        &self,
        session: &mut Session,
        message: Outgoing<'_>,
        retain: Retain<'_>,
    ) -> Result<Result<(), Backpressure>, Refusal> {
        if !session.is_at_home() {
            return self.retained().await?.publish(session, message, retain).await;
        }
        let (mut encoded, mut stored, mode) =
            (Vec::new(), Vec::new(), session.local().mode.encode(true));
        let whole = [(&message, &Way::default(), None)];
        let clock = &session.local().shard.clock;
        put_messages(
            &mut encoded,
            &session.local().known,
            clock,
            (0, |_: &str| true),
            whole.into_iter(),
        );
        envelope::encode_properties(&mut stored, retain.properties);
        let retain = (retain.topic, Bytes::new(&stored));
        session.router.update_linked_stake();
        let reply = session
            .delegate(PublishRetained { message: Bytes::new(&encoded), mode, retain })
            .await??;
        let outcome = reply.and_then(|it| Some(read_outcome(&mut Fields(&it))?.result));
        if outcome == Some(Err(Refusal::NotAllowed)) {
            session.local_mut().recall_denial(message.to);
        }
        session.local_mut().buffers.outcomes = outcome.into_iter().collect();
        Ok(outcome.map(drop).ok_or(Backpressure))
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
                .delegate(SetMembership { queues: (group, state_queue), is_member })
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
            return session.delegate(CountClients).await?;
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
            return session.delegate(TakeSysTurn { interval_ms }).await?;
        }
        let now_ms = session.now_ms();
        let next = |due_ms| (due_ms <= now_ms).then_some(now_ms + interval_ms - interval_ms / 20);
        Ok(self.sys_due_ms.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next).is_ok())
    }
}

impl Session {
    /// Deletes the MQTT state of a namespace that is being deleted.
    #[doc(hidden)]
    pub async fn delete_mqtt_state(&mut self) -> Result<(), Refused> {
        match self.router.call(DeleteMqttState).await {
            // An earlier release has such state only in `/`.
            Err(Refusal::NotSupported) => Ok(()),
            deleted => deleted?,
        }
    }

    fn linked_client(&mut self) -> Option<&mut LinkedClient> {
        self.local_mut().resumable.as_mut()?.mqtt_client.as_mut()?.downcast_mut()
    }

    /// Waits until the leader's adapter has started. Fails if the leader has no MQTT listener.
    async fn leader_state(&mut self) -> Result<(Arc<Persistent>, Arc<dyn Adapter>), Refusal> {
        let persistent = Arc::clone(&self.linked_client().ok_or(Refusal::NotSupported)?.persistent);
        let mut adapter = persistent.common.adapter.subscribe();
        let _ = tokio::time::timeout(ADAPTER_TIMEOUT, adapter.wait_for(Option::is_some)).await;
        let adapter = adapter.borrow().as_ref().map(Weak::upgrade);
        match adapter {
            Some(Some(adapter)) => Ok((persistent, adapter)),
            // The term is ending, and the home will repeat the call at the next leader.
            Some(None) => std::future::pending().await,
            None => Err(Refusal::NotSupported),
        }
    }

    /// Changes the state of the link's client, and tells the home.
    fn update_client(&mut self, change: impl FnOnce(&mut LinkedClient)) {
        let Some(client) = self.linked_client() else { return };
        change(client);
        let description = encode(&client.description).unwrap_or_default();
        self.local_mut().tell_home(event::MQTT_CLIENT, |out| out.extend(description));
    }

    /// Takes over the client ID and the will that a link had at an earlier leader. Those of a link
    /// that is ending may already belong to another connection.
    pub(crate) async fn restore_mqtt_client(&mut self, state: &LinkState) {
        let description = Some(&state.mqtt_client).filter(|it| !it.is_empty());
        let Some(description) = description.and_then(|it| decode::<ClientDescription>(it)) else {
            return;
        };
        self.grant_queues(&description.queues.each_ref().map(String::as_str));
        if description.checks_topics {
            self.check_topics_on_delivery(drop);
        }
        let (outbox, Hello { client_id, user, .. }) =
            (Arc::clone(&self.local().outbox), &state.hello);
        let Some(client) = self.linked_client().filter(|_| !state.is_closing) else { return };
        let client_ids = &client.persistent.client_ids;
        if client_ids.is_held(client_id) {
            outbox.close(Refusal::TakenOver);
            return;
        }
        client.id_guard = client_ids.take(client_id, user).await.ok();
        client.id_guard.as_ref().inspect(|it| it.hold(&outbox, user, description.is_persistent));
        if let (Some(id), Ok(wills)) = (description.will, client.persistent.wills().await) {
            wills.keep(id).await;
        }
        client.description = description;
    }

    /// Releases the client ID of a link whose session has been closed, and publishes its will.
    pub(crate) async fn end_mqtt_client(
        &mut self,
        principal: Option<Arc<Principal>>,
        is_outage: bool,
    ) {
        let Some(client) = self.linked_client() else { return };
        let (Some(id_guard), Some(id)) = (client.id_guard.take(), client.description.will) else {
            return;
        };
        let (will, mut phase) = (client.will.take(), self.local().shard.phase.subscribe());
        let state = tokio::select! {
            biased;
            // The next leader recovers the will.
            () = async { drop(phase.wait_for(|it| *it > Phase::Serving).await) } => return,
            state = self.leader_state() => state,
        };
        if let Ok((persistent, adapter)) = state
            && let Ok(wills) = persistent.wills().await
            && let Some(stored) = if will.is_some() { will } else { wills.read(id).await }
        {
            adapter.leave_will(
                persistent.namespace(),
                LeftWill { id, stored, principal, id_guard, is_outage },
            );
        }
    }
}
