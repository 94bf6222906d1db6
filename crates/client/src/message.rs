//! Received messages and their acknowledgment.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use courant_wire::binary::{Delivery, OpenFrame, Properties, Property, Value, Verdict, request};
use courant_wire::{Handle, MessageId};

use crate::client::Client;
use crate::connection::outbox::Settling;
use crate::connection::task::Command;
use crate::error::{ReplyError, SettleError};
use crate::limits::milliseconds;
use crate::new_message::NewMessage;
use crate::requester;

/// A message received from the broker.
///
/// Unless it came from a live subscription, a message must be acked, nacked or rejected. Until
/// then, it counts toward its subscription's prefetch limit, and it is redelivered if that never
/// happens. Dropping a message does not acknowledge it.
///
/// Acknowledgments are sent in batches. If the connection ends before one reaches the broker, it
/// has no effect and the message is redelivered.
#[derive(Debug)]
pub struct Message {
    pub(crate) delivered: Delivered,
    /// The handle of a redelivery that a worker has attached to the handler of this message, and
    /// the connection of the latest delivery.
    successor: Mutex<(Option<Handle>, u64)>,
    pub(crate) origin: Arc<Origin>,
}

/// The data that the messages of one subscription or claim share.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) client: Client,
    /// The name of their queue, unless they are live or the broker chose it.
    pub(crate) queue: Option<Arc<str>>,
    /// Whether the user may not declare the queue for the results of its jobs.
    pub(crate) no_declare: std::sync::atomic::AtomicBool,
}

impl Origin {
    pub(crate) fn new(client: &Client, queue: Option<String>) -> Arc<Self> {
        let queue = queue.map(Arc::from);
        Arc::new(Self { client: client.clone(), queue, no_declare: false.into() })
    }
}

/// A received message without a reference to the client.
#[derive(Debug)]
pub(crate) struct Delivered {
    pub(crate) payload: Bytes,
    /// The exchange, key and properties, if the message has any.
    said: Option<(Bytes, Bytes, Bytes)>,
    attempt: u16,
    is_suspect: bool,
    /// `None` for a live message.
    pub(crate) handle: Option<Handle>,
    /// The message needs no ack, because it is live or was acked automatically.
    pub(crate) is_settled: bool,
    /// Identifies the connection that delivered the message.
    pub(crate) epoch: u64,
}

impl Delivered {
    /// Creates a message without copying. `delivery` must point into `frame`.
    pub(crate) fn of(frame: &Bytes, delivery: &Delivery<'_>, epoch: u64) -> Self {
        let said = delivery.more.map(|more| {
            let part = |bytes: &[u8]| frame.slice_ref(bytes);
            (part(more.exchange), part(more.key), part(more.properties.raw()))
        });
        Self {
            payload: frame.slice_ref(delivery.payload),
            said,
            attempt: delivery.head.attempt,
            is_suspect: delivery.head.is_suspect,
            handle: Some(delivery.head.handle),
            is_settled: false,
            epoch,
        }
    }

    /// Creates a live message without copying.
    pub(crate) fn live(
        frame: &Bytes,
        (key, properties, payload): (&[u8], &Properties<'_>, &[u8]),
        epoch: u64,
    ) -> Self {
        let says_more = !key.is_empty() || !properties.is_empty();
        let said = says_more
            .then(|| (Bytes::new(), frame.slice_ref(key), frame.slice_ref(properties.raw())));
        let payload = frame.slice_ref(payload);
        let (attempt, is_suspect, handle, is_settled) = (1, false, None, true);
        Self { payload, said, attempt, is_suspect, handle, is_settled, epoch }
    }

    /// Returns the properties.
    pub(crate) fn properties(&self) -> Properties<'_> {
        let said = self.said.as_ref();
        said.and_then(|(_, _, raw)| Properties::of_server(raw)).unwrap_or_default()
    }

    /// Returns the handle if the message still needs an ack.
    pub(crate) fn open(&self) -> Option<Handle> {
        self.handle.filter(|handle| handle.lease.is_some() && !self.is_settled)
    }
}

impl Message {
    pub(crate) fn new(delivered: Delivered, origin: Arc<Origin>) -> Self {
        Self { successor: Mutex::new((None, delivered.epoch)), delivered, origin }
    }

    /// Makes later transactions acknowledge a redelivery in place of this message.
    pub(crate) fn continue_with(&self, redelivery: &Self) {
        *self.successor.lock().unwrap_or_else(PoisonError::into_inner) =
            (redelivery.handle(), redelivery.delivered.epoch);
    }

    /// Returns the handle with which a transaction acknowledges this message.
    pub(crate) fn current_handle(&self) -> Option<Handle> {
        self.successor.lock().unwrap_or_else(PoisonError::into_inner).0.or(self.delivered.open())
    }

    /// Returns the number of the connection that [`Self::current_handle`] belongs to.
    pub(crate) fn current_epoch(&self) -> u64 {
        self.successor.lock().unwrap_or_else(PoisonError::into_inner).1
    }

    /// Returns the payload.
    ///
    /// The payload shares a buffer with the other messages that arrived with it. Copy it if you
    /// need to keep it for a long time.
    pub fn payload(&self) -> &Bytes {
        &self.delivered.payload
    }

    /// Consumes the message and returns its payload.
    pub fn into_payload(self) -> Bytes {
        self.delivered.payload
    }

    /// Returns the message ID, or `None` for a live message.
    pub fn id(&self) -> Option<MessageId> {
        self.delivered.handle.map(|handle| handle.id)
    }

    /// Returns the name of the queue that delivered the message, which is `TOPIC/NAME` for a
    /// durable subscriber. Session and live subscribers have none.
    pub fn queue(&self) -> Option<&str> {
        self.origin.queue.as_deref()
    }

    /// Returns the delivery handle for [`Client::settle`], or `None` for a live message.
    pub fn handle(&self) -> Option<Handle> {
        self.delivered.handle
    }

    /// Returns the exchange or topic that the message was published to. It may be empty if that is
    /// the subscription's own destination.
    pub fn exchange(&self) -> &[u8] {
        self.delivered.said.as_ref().map_or(&[], |(exchange, _, _)| exchange)
    }

    /// Returns the routing key that the message was published with.
    pub fn key(&self) -> &[u8] {
        self.delivered.said.as_ref().map_or(&[], |(_, key, _)| key)
    }

    /// Returns the message's properties, including its headers.
    pub fn properties(&self) -> Properties<'_> {
        self.delivered.properties()
    }

    /// Returns the MIME type of the payload, if the publisher set one.
    pub fn content_type(&self) -> Option<&str> {
        self.properties().iter().find_map(|property| match property {
            Property::ContentType(content_type) => Some(content_type),
            _ => None,
        })
    }

    /// Returns the value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<Value<'_>> {
        self.properties().iter().find_map(|property| match property {
            Property::Header(header) if header.name == name => Some(header.value),
            _ => None,
        })
    }

    /// Returns the value of the first header with this name, if it is text.
    pub fn text_header(&self, name: &str) -> Option<&str> {
        match self.header(name)? {
            Value::Text(text) => Some(text),
            Value::Bytes(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Returns the delivery attempt number, starting at 1.
    pub fn attempt(&self) -> u16 {
        self.delivered.attempt
    }

    /// Returns true if the message may have been delivered before, either in an earlier attempt or
    /// before an unclean shutdown of the broker.
    pub fn may_be_repeated(&self) -> bool {
        self.delivered.attempt > 1 || self.delivered.is_suspect
    }

    /// Acknowledges the message as processed.
    pub async fn ack(&self) -> Result<(), SettleError> {
        self.settle(Verdict::Ack, false).await
    }

    /// Acknowledges this message and all earlier deliveries of its subscription.
    pub async fn ack_up_to(&self) -> Result<(), SettleError> {
        self.settle(Verdict::Ack, true).await
    }

    /// Requeues the message at its original position, subject to the queue's retry settings.
    pub async fn nack(&self) -> Result<(), SettleError> {
        self.settle(Verdict::Nack, false).await
    }

    /// Requeues the message for redelivery after the given delay.
    pub async fn nack_for(&self, milliseconds: u64) -> Result<(), SettleError> {
        self.settle(Verdict::NackFor { milliseconds }, false).await
    }

    /// Requeues the message for redelivery after the given delay, without counting a failed
    /// attempt.
    pub async fn snooze(&self, milliseconds: u64) -> Result<(), SettleError> {
        self.settle(Verdict::Snooze { milliseconds }, false).await
    }

    /// Rejects the message, so that it is not retried. It is dead-lettered, or else discarded.
    pub async fn reject(&self) -> Result<(), SettleError> {
        self.settle(Verdict::Reject, false).await
    }

    /// Extends the delivery's deadline to `milliseconds` from now. `None` uses the queue's
    /// visibility timeout.
    pub async fn extend(&self, milliseconds: Option<u64>) -> Result<(), SettleError> {
        self.settle(Verdict::Extend { milliseconds }, false).await
    }

    /// Sends the reply to a request ([`Client::request`]).
    ///
    /// Success means that the requester was still subscribed to replies. This method does not
    /// acknowledge the request, which you can do before or after replying.
    pub async fn reply(&self, reply: impl Into<NewMessage>) -> Result<(), ReplyError> {
        requester::reply(self, reply.into()).await
    }

    /// Rejects the message with a reason.
    pub(crate) fn reject_because(&self, reason: &str) {
        self.settle_alone(|out| {
            request::begin_settle_saying(out, 0, Verdict::Reject, (false, false), reason)
        });
    }

    /// Rejects the message, and keeps it also without a dead-letter destination.
    pub(crate) fn dead_letter(&self, reason: &str) {
        self.settle_alone(|out| request::begin_dead_letter(out, 0, false, reason));
    }

    /// Nacks the message with a reason. The queue's retry settings take precedence over `delay`, if
    /// the broker supports that.
    pub(crate) fn nack_because(&self, reason: &str, delay: Duration) {
        let milliseconds = milliseconds(delay).max(1);
        let has_fallback_delay = self.origin.client.current_status().has_fallback_delay;
        self.settle_alone(|out| {
            if has_fallback_delay {
                return request::begin_fallback_nack(out, 0, milliseconds, false, reason);
            }
            let verdict = Verdict::NackFor { milliseconds };
            request::begin_settle_saying(out, 0, verdict, (false, false), reason)
        });
    }

    /// Ends the delivery of a canceled job, which frees its prefetch slot and its ordering key. If
    /// the job still exists, it is requeued without a failed attempt.
    pub(crate) async fn release(&self) {
        let client = &self.origin.client;
        let handle = self.delivered.open().filter(|_| self.delivered.epoch == client.epoch());
        let Some(handle) = handle else { return };
        if client.try_send_command(Command::Release { handle }).is_err() {
            // If the connection has ended, so has the delivery.
            let _ = self.snooze(0).await;
        }
    }

    fn settle_alone(&self, begin: impl FnOnce(&mut Vec<u8>) -> OpenFrame) {
        if let Some(handle) = self.delivered.open() {
            self.origin.client.outbox().settle_alone(self.delivered.epoch, handle, begin);
        }
    }

    async fn settle(&self, verdict: Verdict, is_upto: bool) -> Result<(), SettleError> {
        let settling = Settling { verdict, is_upto };
        self.origin.client.settle_all(settling, std::slice::from_ref(self)).await
    }
}
