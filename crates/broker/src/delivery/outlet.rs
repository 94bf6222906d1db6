//! The interface that a protocol adapter implements to encode and send data to its client.

use crate::delivery::client_info::Client;
use crate::error::Refused;
use crate::message::envelope::{self, FirstId};
use crate::stats::alarm::Alarm;
use courant_engine::{Cause, Delivery, Header, Lease, MessageId, Properties, Refusal};
use courant_storage::Ticket;
use std::future::Future;
use std::pin::Pin;

/// An adapter's own number for a subscription. The broker passes it back with every related event.
/// In a cluster, a session must not reuse the tag of a live subscription.
pub type Tag = u32;

/// A message that is being delivered to a client, borrowed from its stored form.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// The message ID.
    pub id: MessageId,
    /// The lease with which to acknowledge this delivery, or [`Lease::NONE`] if no ack is needed.
    pub lease: Lease,
    /// The delivery attempt number, starting at 1.
    pub attempt: u16,
    /// Whether the message may have had an unrecorded delivery before an unclean shutdown.
    pub is_suspect: bool,
    /// The exchange that the message was published to, or empty for the default exchange.
    pub exchange: &'a [u8],
    /// The routing key.
    pub key: &'a [u8],
    /// The encoded properties. See [`Message::properties`].
    pub(crate) properties: &'a [u8],
    /// The payload.
    pub payload: &'a [u8],
    /// Whether the publisher marked the message as not durable.
    pub is_transient: bool,
    /// Whether it was published again after a leader change, so that the subscribers that were live
    /// at the first attempt may have it already.
    pub is_resent: bool,
    /// The encoded publisher. See [`Message::publisher`].
    publisher: &'a [u8],
}

impl<'a> Message<'a> {
    pub(crate) fn new(shard: u16, delivery: &Delivery, body: &'a [u8]) -> Option<Self> {
        let Delivery { seq, lease, attempt, is_suspect, .. } = *delivery;
        let id = MessageId { shard, seq };
        let envelope::Envelope {
            exchange,
            key,
            publisher,
            properties,
            payload,
            is_transient,
            is_resent,
        } = envelope::decode(body)?;
        Some(Self {
            id,
            lease,
            attempt,
            is_suspect,
            exchange,
            key,
            properties,
            payload,
            is_transient,
            is_resent,
            publisher,
        })
    }

    /// Returns the stored form of the message.
    pub(crate) fn envelope(&self) -> envelope::Envelope<'a> {
        let Self { exchange, key, publisher, properties, payload, is_transient, is_resent, .. } =
            *self;
        envelope::Envelope {
            exchange,
            key,
            publisher,
            properties,
            payload,
            is_transient,
            is_resent,
        }
    }

    /// Returns the publisher's user name and client ID. Either may be empty.
    pub fn publisher(&self) -> (&'a str, &'a str) {
        envelope::names_of(self.publisher)
    }

    /// Returns a checksum of the route, the publisher, the properties and the payload. It is the
    /// same for every delivery, and tells apart messages that got the same ID before and after a
    /// disk snapshot was restored.
    pub fn checksum(&self) -> u32 {
        self.envelope().checksum()
    }

    /// Returns the ID under which the message was published. It differs from [`Self::id`] after the
    /// message has been dead-lettered, moved or redriven.
    pub fn first_id(&self) -> FirstId {
        self.envelope().first_id(self.id.shard, self.id.seq)
    }

    /// Returns true if the message has any properties.
    pub fn has_properties(&self) -> bool {
        !self.properties.is_empty()
    }

    /// Returns the message properties. The headers are decoded into the buffer `room`.
    pub fn properties(&self, room: &'a mut Vec<Header<'a>>) -> Properties<'a> {
        envelope::decode_properties(self.properties, room)
    }
}

/// The result of writing buffered data to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// All data has been written.
    Done,
    /// The client cannot accept more data right now.
    Blocked,
    /// The client has disconnected.
    Gone,
}

/// Encodes a session's events and writes them to its client. Any thread may call it, but only one
/// at a time.
pub trait Outlet: Send {
    /// Describes the client, for lists and for `%c` in roles. Called when the session starts.
    fn client(&self) -> Client {
        Client::default()
    }

    /// Returns the session's channel number, or 0 if it is not a channel. Called when the session
    /// starts.
    fn channel(&self) -> u16 {
        0
    }

    /// Returns a JSON object with the results of the client's handshake, for lists. Called when the
    /// session starts.
    fn handshake(&self) -> Option<std::sync::Arc<str>> {
        None
    }

    /// Adds a delivery for the subscription `tag`.
    fn deliver(&mut self, tag: Tag, message: &Message<'_>);

    /// Notifies the client that a subscription has been canceled.
    fn cancelled(&mut self, tag: Tag, cause: Cause);

    /// Notifies a worker that a job which it holds has been canceled.
    fn job_canceled(&mut self, tag: Tag, id: MessageId) {
        let _ = (tag, id);
    }

    /// Notifies the client that an alarm blocks publishing.
    fn blocked(&mut self, alarm: Alarm);

    /// Reports that a publish has waited for the alarm of an earlier [`Self::blocked`].
    #[doc(hidden)]
    fn waiting(&mut self, _alarm: Alarm) {}

    /// Notifies the client that publishing can resume.
    fn unblocked(&mut self);

    /// Notifies the client of the error that ends the session. No events follow it.
    fn refused(&mut self, refusal: Refusal);

    /// Like [`Self::refused`], with a message that is more specific than the catalog's.
    fn refused_because(&mut self, refused: &Refused) {
        self.refused(refused.refusal);
    }

    /// Notifies the client that an administrator has closed its connection. No events follow it.
    fn closed_by_admin(&mut self) {
        self.refused(Refusal::Closing);
    }

    /// Adds bytes that the adapter has already encoded. The outlet may swap the vector with
    /// another, because the caller only clears it afterward.
    fn bytes(&mut self, bytes: &mut Vec<u8>);

    /// Announces deliveries of about this many bytes, so that a buffer can be allocated once.
    fn reserve(&mut self, bytes: usize) {
        let _ = bytes;
    }

    /// Like [`Self::bytes`], for an outlet that can write to its client without copying the bytes
    /// first. Returns false, having added nothing, if it cannot.
    fn send_borrowed(&mut self, bytes: &[u8]) -> bool {
        let _ = bytes;
        false
    }

    /// Reports that all tickets up to `up_to` are committed.
    fn committed(&mut self, up_to: Ticket) {
        let _ = up_to;
    }

    /// Returns the number of bytes that have been added but not yet written to the client.
    fn held_bytes(&self) -> usize;

    /// Writes as much as the client accepts without blocking.
    fn flush(&mut self) -> Flush;

    /// Returns a future that completes when writing may be possible again after [`Flush::Blocked`].
    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// Encodes the frames of a live subscriber.
///
/// Subscribers with the same protocol and the same [`LiveFormat::prefix`] receive identical frames,
/// so each run of messages is encoded only once for them.
pub trait LiveFormat: Send + Sync {
    /// Returns a number that identifies the protocol. Different encodings need different numbers.
    fn door(&self) -> u8;

    /// Returns the bytes that distinguish this subscriber's frames from others of the same
    /// protocol.
    fn prefix(&self) -> &[u8];

    /// Appends one frame.
    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>);

    /// Like [`Self::encode`], with the ID that the message has if it also went into a queue.
    fn encode_with_id(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>, id: Option<MessageId>) {
        let _ = id;
        self.encode(out, message);
    }
}

/// A message for a live subscriber. It has no ID and no lease.
#[derive(Debug, Clone, Copy)]
pub struct LiveMessage<'a> {
    /// The exchange or topic that the message was published to.
    pub exchange: &'a [u8],
    /// The routing key.
    pub key: &'a [u8],
    /// The message properties.
    pub properties: &'a Properties<'a>,
    /// The payload.
    pub payload: &'a [u8],
}

/// An outlet that discards everything, for a session that only publishes or administers.
#[derive(Debug)]
pub struct Discard(pub Client);

impl Outlet for Discard {
    fn client(&self) -> Client {
        self.0.clone()
    }

    fn deliver(&mut self, _: Tag, _: &Message<'_>) {}

    fn cancelled(&mut self, _: Tag, _: Cause) {}

    fn blocked(&mut self, _: Alarm) {}

    fn unblocked(&mut self) {}

    fn refused(&mut self, _: Refusal) {}

    fn bytes(&mut self, _: &mut Vec<u8>) {}

    fn held_bytes(&self) -> usize {
        0
    }

    fn flush(&mut self) -> Flush {
        Flush::Done
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}
