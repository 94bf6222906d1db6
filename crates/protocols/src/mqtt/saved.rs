//! What is kept of a client whose session outlives its connections.
//!
//! Two queues: `mqtt/ID` has its messages, `mqtt/ID/state` what the two sides have to remember.
//! There is one note with its subscriptions; one for each message that it has and that it was not
//! told to forget; and a copy of each message of quality 2 that it sent and has not released.

use super::message::MqttExtension;
use super::topic::Wanted;
use super::{retained, will};
use courant::limits::VISIBILITY_MS_MAX;
use courant::{
    ConfirmLevel, Destination, MessageId, Operation, Outgoing, Overflow, Properties, Published,
    QueueOptions, QueuePolicies, Refusal, Session, Topology, Verdict,
};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// Messages that wait for a client that is away; then the oldest go.
const LENGTH_MAX: u64 = 100_000;
/// Notes that are read at a time.
const PAGE: usize = 1000;
/// The prefix of a client's queues, and of the broker's own queues for MQTT.
pub(super) const PREFIX: &str = "mqtt/";
const STATE_SUFFIX: &str = "/state";
/// A session that never ends.
pub(super) const FOREVER: u32 = u32::MAX;

/// A subscription as it is kept.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SavedFilter {
    pub(super) filter: String,
    qos: u8,
    no_local: bool,
    as_published: bool,
    id: u32,
}

impl SavedFilter {
    pub(super) fn new(filter: &str, wanted: Wanted) -> Self {
        let Wanted { qos, no_local, as_published, id } = wanted;
        Self { filter: filter.to_owned(), qos, no_local, as_published, id }
    }

    pub(super) fn wanted(&self) -> Wanted {
        let Self { qos, no_local, as_published, id, .. } = *self;
        Wanted { qos, no_local, as_published, id }
    }
}

/// One thing to remember.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SessionRecord {
    /// What a client is subscribed to, and whose it is; nobody's if there were no users.
    Client { user: String, subscriptions: Vec<SavedFilter> },
    /// It has a message, by this number.
    Received { packet_id: u16, seq: u64 },
}

/// All that is remembered of a client.
#[derive(Debug, Default)]
pub(super) struct Saved {
    pub(super) user: String,
    pub(super) subscriptions: Vec<SavedFilter>,
    /// The note that has both.
    pub(super) note: Option<MessageId>,
    /// Messages that it sent and has not released, by their numbers.
    pub(super) sent: HashMap<u16, Option<MessageId>>,
    /// Messages that it has, by their numbers: their seqs and the notes.
    pub(super) received: HashMap<u16, (u64, MessageId)>,
}

/// The policies of queues that wait for a client.
pub(super) fn policies(expiry_s: u32) -> QueuePolicies {
    let options = QueueOptions {
        visibility_ms: VISIBILITY_MS_MAX,
        max_length: Some(LENGTH_MAX),
        overflow: Overflow::DropOldest,
        // A session that ends with its connection ends soon after it.
        expires_ms: (expiry_s != FOREVER).then_some(u64::from(expiry_s.max(1)) * 1000),
        ..QueueOptions::default()
    };
    let mut policies = QueuePolicies::from(options);
    policies.max_priority = 0;
    policies
}

pub(super) fn state_queue(queue: &str) -> String {
    format!("{queue}{STATE_SUFFIX}")
}

pub(super) fn is_state_queue(name: &str) -> bool {
    (name.starts_with(PREFIX) || name.starts_with("mqtt:")) && name.ends_with(STATE_SUFFIX)
}

/// Grants the session its two queues, and returns the name of the one for messages.
///
/// That name is `mqtt/ID`, unless the broker or another client could own it. In that case it is
/// `mqtt:ID:`, which no other ID produces for either queue.
pub(super) fn grant_queues(session: &mut Session, client_id: &str) -> String {
    let plain = format!("{PREFIX}{client_id}");
    let is_available = match plain.strip_suffix(STATE_SUFFIX) {
        None => plain != retained::QUEUE && plain != will::QUEUE,
        // Earlier releases stored such a session under the plain name. It is this client's if it
        // has a state queue and is not itself the state queue of another client.
        Some(other) => {
            let state = state_queue(&plain);
            session.grant_queues(&[other, &state]);
            session.inspect(&state).is_ok() && session.inspect(other) == Err(Refusal::NoSuchQueue)
        }
    };
    let queue = if is_available { plain } else { format!("mqtt:{client_id}:") };
    session.grant_queues(&[&queue, &state_queue(&queue)]);
    queue
}

/// Makes the queues of a client, or changes how long they stay. Other policies stay as somebody
/// set them.
pub(super) async fn keep(
    session: &mut Session,
    queue: &str,
    (is_there, expiry_s): (bool, u32),
) -> Result<(), Refusal> {
    let wanted = policies(expiry_s);
    for name in [queue, &state_queue(queue)] {
        if !is_there {
            session.declare_queue_with(name, &wanted).await?;
            continue;
        }
        let mut there = session.queue_policies(name, Operation::Inspect)?;
        if there.expires_ms != wanted.expires_ms {
            there.options.expires_ms = wanted.expires_ms;
            session.change(Topology::ChangeQueue(name, &there)).await?;
        }
    }
    Ok(())
}

/// Forgets a client.
pub(super) async fn forget(session: &mut Session, queue: &str) -> Result<(), Refusal> {
    for name in [queue, &state_queue(queue)] {
        let wanted = Topology::DeleteQueue { name, if_empty: false, if_unused: false };
        match session.change(wanted).await {
            Ok(()) | Err(Refusal::NoSuchQueue) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(())
}

/// What is remembered of a client; `None` if it has no session.
pub(super) async fn recall(session: &mut Session, queue: &str) -> Result<Option<Saved>, Refusal> {
    let state = state_queue(queue);
    if session.inspect(queue).is_err() || session.inspect(&state).is_err() {
        return Ok(None);
    }
    // What its last connection did may be on its way to the disk.
    session.sync_settles().await?;
    let (mut saved, mut after) = (Saved::default(), None);
    loop {
        let (messages, has_more) = session.browse(&state, after, PAGE).await?;
        for message in &messages {
            let mut headers = Vec::new();
            let own = MqttExtension::read(&message.properties(&mut headers));
            if own.packet_id > 0 {
                saved.sent.insert(own.packet_id, Some(message.id));
                continue;
            }
            match serde_json::from_slice(message.payload()) {
                Ok(SessionRecord::Client { user, subscriptions }) => {
                    (saved.user, saved.subscriptions) = (user, subscriptions);
                    if let Some(older) = saved.note.replace(message.id) {
                        session.cancel_messages(&state, &[older]).await?;
                    }
                }
                Ok(SessionRecord::Received { packet_id, seq }) => {
                    saved.received.insert(packet_id, (seq, message.id));
                }
                Err(error) => tracing::warn!(queue = state, %error, "a note cannot be read"),
            }
        }
        after = messages.last().map(|last| last.id);
        if !has_more || after.is_none() {
            break;
        }
    }
    // What the client has is not sent again.
    let had = saved.received.values().map(|(seq, note)| MessageId { seq: *seq, ..*note });
    let had: Vec<_> = had.map(|id| (id, None)).collect();
    if !had.is_empty() {
        session.settle_in(queue, &had, Verdict::Ack).await?;
        session.sync_settles().await?;
    }
    Ok(Some(saved))
}

/// Writes a note down. It is on disk when the ticket that goes with it is committed.
pub(super) async fn write(
    session: &mut Session,
    queue: &str,
    note: &SessionRecord,
) -> Result<Published, Refusal> {
    let payload = serde_json::to_vec(note).unwrap_or_default();
    let to = session.destination(Destination::Queue(&state_queue(queue)));
    let (properties, level) = (&Properties::NONE, ConfirmLevel::Committed);
    let outgoing = Outgoing { to, properties, payload: &payload, level, is_durable: true };
    session.send(outgoing).await
}
