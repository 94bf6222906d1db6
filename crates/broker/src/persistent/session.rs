//! The session of an MQTT client.
//!
//! A persistent session has two queues. One holds the client's messages. The other holds one record
//! for the owner, one for each subscription, one for each `QoS` 2 delivery that the client has
//! received, and a copy of each `QoS` 2 message that the client has sent and not yet released. A
//! change writes only its own record, and a later record replaces an earlier one.

use crate::persistent::client_ids::report_foreign_id;
use std::collections::{BTreeMap, HashMap};

use courant_engine::internal::{SESSION, STATE};
use courant_engine::limits::{TTL_MS_MAX, VISIBILITY_MS_MAX};
use courant_engine::{
    MessageId, Operation, Overflow, Properties, QueueOptions, QueuePolicies, Refusal, Topology,
    Verdict,
};
use serde::{Deserialize, Serialize};

use crate::persistent::extension::MqttExtension;
use crate::session::Session;

/// The session expiry of a session that never ends.
pub const FOREVER: u32 = u32::MAX;

/// The most messages that wait for an offline client. Above this, the oldest are dropped.
const LENGTH_MAX: u64 = 100_000;

/// The options of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterOptions {
    /// The highest `QoS` of its deliveries.
    pub qos: u8,
    /// Whether it excludes the client's own messages.
    pub no_local: bool,
    /// Whether deliveries keep the publisher's retain flag.
    pub as_published: bool,
    /// The subscription identifier, or 0 if the client gave none.
    pub id: u32,
}

#[derive(Debug, Serialize, Deserialize)]
struct Filter {
    filter: String,
    #[serde(flatten)]
    options: FilterOptions,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SessionRecord {
    /// The owner, who is empty if the broker had no users. Only records from before format 7 list
    /// subscriptions here.
    Client {
        user: String,
        subscriptions: Vec<Filter>,
    },
    Subscription(Filter),
    /// The client has received this message under this packet ID.
    Received {
        packet_id: u16,
        seq: u64,
    },
}

/// The stored state of one client. For a clean session, it stores nothing.
#[derive(Debug, Default)]
pub struct ClientState {
    queue: String,
    state_queue: String,
    is_persistent: bool,
    is_resumed: bool,
    owner: Option<(String, MessageId)>,
    /// A subscription from before format 7 has no record of its own until it has been rewritten.
    filters: BTreeMap<String, (FilterOptions, Option<MessageId>)>,
    received: HashMap<u16, (u64, MessageId)>,
    unreleased: HashMap<u16, MessageId>,
}

/// Returns the settings of a queue that waits for a client with this session expiry.
pub fn session_settings(expiry_s: u32) -> QueuePolicies {
    let expires_ms = u64::from(expiry_s.max(1)) * 1000;
    let options = QueueOptions {
        visibility_ms: VISIBILITY_MS_MAX,
        max_length: Some(LENGTH_MAX),
        overflow: Overflow::DropOldest,
        expires_ms: (expires_ms <= TTL_MS_MAX).then_some(expires_ms),
        ..QueueOptions::default()
    };
    let mut settings = QueuePolicies::from(options);
    settings.max_priority = 0;
    settings
}

impl ClientState {
    /// Resumes a client's session, or replaces it with a new one. The caller must hold the client
    /// ID. Fails with [`Refusal::NotAllowed`] if the stored session belongs to another user.
    pub async fn open(
        session: &mut Session,
        client_id: &str,
        is_clean: bool,
        expiry_s: u32,
    ) -> Result<Self, Refusal> {
        let new = || Self {
            queue: format!("{SESSION}{client_id}"),
            state_queue: format!("{STATE}{client_id}"),
            ..Self::default()
        };
        let mut state = new();
        session.grant_queues(&state.queues());
        let exists = state.queues().map(|queue| session.inspect(queue).is_ok());
        let user = session.reporter.party.user.clone();
        if exists == [true; 2] {
            state.load(session).await?;
            if state.owner.as_ref().is_some_and(|(owner, _)| !owner.is_empty() && *owner != user) {
                report_foreign_id(&session.shard, &session.outbox.client, &user);
                return Err(Refusal::NotAllowed);
            }
        }
        if exists == [true; 2] && !is_clean {
            (state.is_persistent, state.is_resumed) = (true, true);
            state.set_expiry(session, expiry_s).await?;
            state.finish_received(session).await?;
        } else {
            if exists.contains(&true) {
                state.delete(session).await?;
            }
            state = Self { is_persistent: expiry_s > 0, ..new() };
            for queue in state.queues().into_iter().filter(|_| expiry_s > 0) {
                session.declare_queue_with(queue, &session_settings(expiry_s)).await?;
            }
        }
        match state.write_owner(session, user).await {
            // A consumer has to get in to make room. The next connection writes the records.
            Err(Refusal::DiskFull) if state.is_resumed => Ok(state),
            written => written.map(|()| state),
        }
    }

    fn queues(&self) -> [&str; 2] {
        [&self.queue, &self.state_queue]
    }

    /// Returns the name of the queue for the client's messages.
    pub fn queue(&self) -> &str {
        &self.queue
    }

    /// Returns the name of the queue for the session's records.
    pub fn state_queue(&self) -> &str {
        &self.state_queue
    }

    /// Returns true if the session is stored.
    pub fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    /// Returns true if an earlier session was resumed.
    pub fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Returns the stored subscriptions.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&str, FilterOptions)> {
        self.filters.iter().map(|(filter, (options, _))| (&**filter, *options))
    }

    /// Returns the packet ID and sequence number of each `QoS` 2 delivery that awaits its PUBCOMP.
    pub fn received(&self) -> impl Iterator<Item = (u16, u64)> {
        self.received.iter().map(|(packet_id, (seq, _))| (*packet_id, *seq))
    }

    /// Takes the `QoS` 2 messages that the client had not released when the session was loaded.
    pub fn take_unreleased(&mut self) -> HashMap<u16, MessageId> {
        std::mem::take(&mut self.unreleased)
    }

    async fn load(&mut self, session: &mut Session) -> Result<(), Refusal> {
        // The last changes of the previous connection may still be on their way to the disk.
        session
            .sync_settles()
            .await
            .or_else(|it| if it == Refusal::DiskFull { Ok(()) } else { Err(it) })?;
        let mut replaced = Vec::new();
        for record in session.read_records(&self.state_queue).await? {
            let (id, mut headers) = (record.id, Vec::new());
            let packet_id = MqttExtension::read(&record.properties(&mut headers)).packet_id;
            if packet_id > 0 {
                self.unreleased.insert(packet_id, id);
                continue;
            }
            match serde_json::from_slice(record.payload()) {
                Ok(SessionRecord::Client { user, subscriptions }) => {
                    self.filters.retain(|_, (_, record)| record.is_some());
                    self.filters.extend(
                        subscriptions.into_iter().map(|it| (it.filter, (it.options, None))),
                    );
                    replaced.extend(self.owner.replace((user, id)).map(|(_, older)| older));
                }
                Ok(SessionRecord::Subscription(Filter { filter, options })) => {
                    replaced.extend(
                        self.filters
                            .insert(filter, (options, Some(id)))
                            .and_then(|(_, older)| older),
                    );
                }
                Ok(SessionRecord::Received { packet_id, seq }) => {
                    self.received.insert(packet_id, (seq, id));
                }
                Err(error) => {
                    let queue = &self.state_queue;
                    tracing::warn!(queue, %error, "cannot read a session record");
                }
            }
        }
        for id in replaced {
            session.remove_record(&self.state_queue, id).await?;
        }
        Ok(())
    }

    /// Acks the messages that the client has received, so that they are not sent again.
    async fn finish_received(&self, session: &mut Session) -> Result<(), Refusal> {
        let ids =
            self.received.values().map(|(seq, record)| (MessageId { seq: *seq, ..*record }, None));
        let ids: Vec<_> = ids.collect();
        if !ids.is_empty() {
            session.settle_in(&self.queue, &ids, Verdict::Ack).await?;
            session.sync_settles().await?;
        }
        Ok(())
    }

    /// Stores the owner if it is new, and gives each old subscription a record of its own.
    async fn write_owner(&mut self, session: &mut Session, user: String) -> Result<(), Refusal> {
        let old = self.filters.iter().filter(|(_, (_, record))| record.is_none());
        let old: Vec<_> = old.map(|(filter, (options, _))| (filter.clone(), *options)).collect();
        let owner = self.owner.as_ref().map_or("", |(owner, _)| owner);
        if !self.is_persistent || old.is_empty() && owner == user {
            return Ok(());
        }
        for (filter, options) in old {
            self.subscribe(session, &filter, options).await?;
        }
        let record = SessionRecord::Client { user: user.clone(), subscriptions: Vec::new() };
        let id = self.write(session, &record).await?;
        session.published().await?;
        let older = self.owner.replace((user, id));
        self.remove(session, older.map(|(_, id)| id)).await
    }

    async fn write(
        &self,
        session: &mut Session,
        record: &SessionRecord,
    ) -> Result<MessageId, Refusal> {
        let payload = serde_json::to_vec(record).unwrap_or_default();
        let body = session.record_body(&self.state_queue, &Properties::NONE, &payload);
        session.store_record(&self.state_queue, &body, None).await
    }

    async fn remove(
        &self,
        session: &mut Session,
        record: Option<MessageId>,
    ) -> Result<(), Refusal> {
        if let Some(id) = record {
            // A record can be removed only after it has been applied.
            session.published().await?;
            session.remove_record(&self.state_queue, id).await?;
        }
        Ok(())
    }

    /// Stores a subscription, unless it is unchanged. It is on disk once [`Session::published`]
    /// returns.
    pub async fn subscribe(
        &mut self,
        session: &mut Session,
        filter: &str,
        options: FilterOptions,
    ) -> Result<(), Refusal> {
        let is_stored =
            self.filters.get(filter).is_some_and(|(it, record)| *it == options && record.is_some());
        if !self.is_persistent || is_stored {
            return Ok(());
        }
        let record = SessionRecord::Subscription(Filter { filter: filter.to_owned(), options });
        let id = self.write(session, &record).await?;
        let older = self.filters.insert(filter.to_owned(), (options, Some(id)));
        self.remove(session, older.and_then(|(_, id)| id)).await
    }

    /// Removes a subscription. That is on disk after the next [`Session::sync_settles`].
    pub async fn unsubscribe(
        &mut self,
        session: &mut Session,
        filter: &str,
    ) -> Result<(), Refusal> {
        let removed = self.filters.remove(filter);
        self.remove(session, removed.and_then(|(_, id)| id)).await
    }

    /// Stores that the client has received a `QoS` 2 message, and waits until that is on disk. If
    /// the disk's reserve is used up, the delivery continues without the record.
    pub async fn note_received(
        &mut self,
        session: &mut Session,
        packet_id: u16,
        seq: u64,
    ) -> Result<(), Refusal> {
        if !self.received.contains_key(&packet_id) {
            match self.write(session, &SessionRecord::Received { packet_id, seq }).await {
                Err(Refusal::DiskFull) => return Ok(()),
                written => self.received.insert(packet_id, (seq, written?)),
            };
            session.published().await?;
        }
        Ok(())
    }

    /// Removes the record of a `QoS` 2 delivery whose message has been acked.
    pub async fn note_completed(
        &mut self,
        session: &mut Session,
        packet_id: u16,
    ) -> Result<(), Refusal> {
        let Some((_, record)) = self.received.remove(&packet_id) else { return Ok(()) };
        // The ack has to reach the disk before the removal of the record does.
        session.sync_settles().await?;
        self.remove(session, Some(record)).await
    }

    /// Removes the copy of a `QoS` 2 message that the client has released, and waits until that is
    /// on disk.
    pub async fn note_released(
        &self,
        session: &mut Session,
        copy: MessageId,
    ) -> Result<(), Refusal> {
        self.remove(session, Some(copy)).await?;
        session.sync_settles().await
    }

    /// Changes how long the session outlives its connection. Other queue settings stay as they are.
    pub async fn set_expiry(&self, session: &mut Session, expiry_s: u32) -> Result<(), Refusal> {
        let expires_ms = session_settings(expiry_s).expires_ms;
        for queue in self.queues() {
            let mut settings = session.queue_policies(queue, Operation::Inspect)?;
            if settings.expires_ms != expires_ms {
                settings.options.expires_ms = expires_ms;
                session.change(Topology::ChangeQueue(queue, &settings)).await?;
            }
        }
        Ok(())
    }

    /// Deletes the session with its messages.
    pub async fn delete(&self, session: &mut Session) -> Result<(), Refusal> {
        for name in self.queues() {
            match session
                .change(Topology::DeleteQueue { name, if_empty: false, if_unused: false })
                .await
            {
                Ok(()) | Err(Refusal::NoSuchQueue) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(())
    }
}
