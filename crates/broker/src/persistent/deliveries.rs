//! The deliveries that a persistent session has started and must finish after a reconnect.
//!
//! A `QoS` 2 delivery gets a record before it is sent. Its message is acked at PUBREC, so a record
//! without a message means that PUBREL is due. `QoS` 1 deliveries share one record, which is
//! written only when the connection ends or a subscription changes.

use crate::session::call::Call as _;
use crate::session::router::consume_calls::Configure;
use std::sync::Arc;

use courant_engine::{Handle, Header, MessageId, Properties, Refusal};
use courant_storage::Ticket;
use serde::{Deserialize, Serialize};

use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Message;
use crate::limits::SHARD;
use crate::message::envelope;
use crate::persistent::records::Appender;
use crate::persistent::session::SessionRecord;
use crate::session::Session;

/// Describes how a message was sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SentDelivery {
    /// The packet ID.
    pub packet_id: u16,
    /// The sequence number of the message.
    pub seq: u64,
    /// The `QoS` of the delivery.
    pub qos: u8,
    /// The retain flag.
    pub retain: bool,
    /// The subscription identifiers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ids: Vec<u32>,
    /// The filter of a shared subscription, or empty for a message from the session's own queue.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub shared: String,
}

/// The next step of a stored delivery.
#[derive(Debug, Serialize, Deserialize)]
pub enum Progress {
    /// The message is still in its queue, which delivers it again.
    Queued,
    /// The message has left its group, and the session has to resend this copy.
    Copied(MessageCopy),
    /// The message was received or is gone, so PUBREL is due.
    Released,
}

/// A delivery that an earlier connection has started.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredDelivery {
    /// How it was sent.
    pub sent: SentDelivery,
    /// Its record, if it has one of its own.
    pub record: Option<MessageId>,
    /// Its next step.
    pub progress: Progress,
}

/// A message that a session has taken out of a shared queue.
#[derive(Debug, Serialize, Deserialize)]
pub struct MessageCopy(#[serde(with = "serde_bytes")] pub(super) Vec<u8>);

impl MessageCopy {
    /// Copies a message that is being delivered.
    pub fn of(message: &Message<'_>) -> Self {
        let (mut body, mut headers) = (Vec::new(), Vec::new());
        let properties = message.properties(&mut headers);
        envelope::encode(&mut body, (message.exchange, message.key), b"", &properties);
        body.extend_from_slice(message.payload);
        Self(body)
    }

    /// Reads a message from a queue. The result is `None` if the queue no longer has it.
    pub async fn read(session: &mut Session, queue: &str, seq: u64) -> Option<Self> {
        let before = MessageId { shard: SHARD, seq: seq.saturating_sub(1) };
        let (found, _) = session.browse(queue, Some(before), 1).await.ok()?;
        found.into_iter().find(|it| it.id.seq == seq).map(|it| Self(it.body))
    }

    /// Returns the exchange and the routing key.
    pub fn place(&self) -> (&[u8], &[u8]) {
        envelope::decode(&self.0).map_or((&[], &[]), |it| (it.exchange, it.key))
    }

    /// Returns the payload.
    pub fn payload(&self) -> &[u8] {
        envelope::decode(&self.0).map_or(b"", |it| it.payload)
    }

    /// Returns the properties. `headers` is the storage for the headers.
    pub fn properties<'a>(&'a self, headers: &'a mut Vec<Header<'a>>) -> Properties<'a> {
        let bytes = envelope::decode(&self.0).map_or(&b""[..], |it| it.properties);
        envelope::decode_properties(bytes, headers)
    }
}

/// Writes the records of deliveries while the session is busy with the client's packets.
#[derive(derive_more::Debug)]
#[debug("DeliveryLog {{ queue: {queue:?}, .. }}")]
pub struct DeliveryLog {
    appender: Appender,
    queue: String,
    /// The envelope of every record.
    head: Vec<u8>,
    /// The commit that stores all appended records.
    #[doc(hidden)]
    pub last_ticket: Ticket,
}

impl DeliveryLog {
    pub(super) fn new(session: &Session, queue: &str) -> Self {
        let head = session.local().record_body(queue, &Properties::NONE, b"");
        let (appender, queue) = (session.appender(), queue.to_owned());
        Self { appender, queue, head, last_ticket: Ticket::default() }
    }

    /// Appends the record of a delivery. With `moved`, the record contains the message, which is
    /// acked in its shared queue atomically.
    pub async fn append(
        &mut self,
        sent: SentDelivery,
        moved: Option<(Handle, &MessageCopy)>,
    ) -> Result<MessageId, Refusal> {
        self.append_all(vec![(sent, moved)]).await?.pop().ok_or(Refusal::NotSupported)?
    }

    /// Like [`Self::append`], with one result for each of several deliveries.
    pub async fn append_all(
        &mut self,
        all: Vec<(SentDelivery, Option<(Handle, &MessageCopy)>)>,
    ) -> Result<Vec<Result<MessageId, Refusal>>, Refusal> {
        let records = all.into_iter().map(|(sent, moved)| {
            let mut body = self.head.clone();
            body.extend(serde_json::to_vec(&SessionRecord::Sent(sent)).unwrap_or_default());
            if let Some((_, copy)) = moved {
                body.push(b'\n');
                body.extend_from_slice(&copy.0);
            }
            (body.into(), moved.map(|(handle, _)| handle))
        });
        let results = self.appender.store_all(&self.queue, records.collect()).await?;
        self.last_ticket = results.iter().flatten().last().map_or(self.last_ticket, |it| it.1);
        Ok(results.into_iter().map(|it| it.map(|(id, _)| id)).collect())
    }

    /// Waits until all appended records are on disk.
    pub async fn sync(&self) -> Result<(), Refusal> {
        self.appender.outbox.committed(self.last_ticket).await
    }

    /// Sets the session's prefetch, as [`Session::set_credit`] does.
    pub fn set_prefetch(&self, messages: u32) {
        let Appender { shard, session, link, .. } = &self.appender;
        let call = Configure { credit: (Some(messages), None), counts_every_return: false };
        link.as_ref().inspect(|it| it.configure(&call.request()));
        let _ = shard.update(|state| state.engine.set_credit(*session, Some(messages), None));
    }

    /// Returns the session's outbox.
    pub fn outbox(&self) -> &Arc<Outbox> {
        &self.appender.outbox
    }
}

impl Session {
    /// Returns the number of live messages that were dropped on their way to this client.
    pub fn live_dropped(&self) -> u64 {
        self.local().outbox.dropped()
    }
}
