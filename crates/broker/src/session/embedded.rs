//! In-process sessions, which use the broker's queues directly instead of through a protocol.

use super::Session;
use super::local::publish::Outgoing;
use super::local::subscribe::Subscribed;
use crate::delivery::client_info::Client;
use crate::delivery::outlet::{Flush, Message, Outlet, Tag};
use crate::limits::{OUTBOX_BYTES_MAX, OUTBOX_BYTES_MIN};
use crate::message::confirm::{Confirm, ConfirmLevel};
use crate::message::destination::Destination;
use crate::stats::alarm::Alarm;
use courant_engine::{
    Cause, Handle, MessageId, Properties, QueueOptions, Refusal, Selector, SubscribeOptions,
    Verdict,
};
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// A message that was delivered to an in-process session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// The message ID.
    pub id: MessageId,
    /// The handle with which to ack, nack or reject this delivery.
    pub handle: Handle,
    /// The delivery attempt number, starting at 1.
    pub attempt: u16,
    /// The routing key.
    pub key: Vec<u8>,
    /// The payload.
    pub payload: Vec<u8>,
}

/// Deliveries that the application has not taken yet. They are limited by prefetch and by bytes.
#[derive(Debug, Default)]
struct Waiting {
    by_tag: HashMap<Tag, VecDeque<Result<Delivered, Cause>>>,
    refusal: Option<Refusal>,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<Waiting>,
    /// Bytes of payloads in `waiting`.
    waiting_bytes: AtomicUsize,
    news: Notify,
}

struct EmbeddedOutlet(Arc<Inner>, Client);

impl EmbeddedOutlet {
    fn push(&self, tag: Tag, what: Result<Delivered, Cause>) {
        let mut waiting = self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.by_tag.entry(tag).or_default().push_back(what);
        drop(waiting);
        self.0.news.notify_waiters();
    }
}

impl Outlet for EmbeddedOutlet {
    fn client(&self) -> Client {
        self.1.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        self.0.waiting_bytes.fetch_add(message.payload.len(), Ordering::SeqCst);
        let delivered = Delivered {
            id: message.id,
            handle: Handle { seq: message.id.seq, lease: message.lease },
            attempt: message.attempt,
            key: message.key.to_vec(),
            payload: message.payload.to_vec(),
        };
        self.push(tag, Ok(delivered));
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        self.push(tag, Err(cause));
    }

    /// Does nothing, because an in-process publisher gets an error instead.
    fn blocked(&mut self, _: Alarm) {}

    fn unblocked(&mut self) {}

    fn refused(&mut self, refusal: Refusal) {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner).refusal = Some(refusal);
        self.0.news.notify_waiters();
    }

    fn bytes(&mut self, _: &mut Vec<u8>) {}

    fn held_bytes(&self) -> usize {
        self.0.waiting_bytes.load(Ordering::SeqCst)
    }

    fn flush(&mut self) -> Flush {
        Flush::Done
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}

/// An in-process session for publishing and consuming messages.
#[derive(Debug)]
pub struct EmbeddedSession {
    session: Session,
    inner: Arc<Inner>,
    next_tag: Tag,
}

/// Identifies a subscription in calls to [`EmbeddedSession::next`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subscription(Tag);

impl EmbeddedSession {
    pub(crate) fn begin(
        client: Client,
        begin: impl FnOnce(Box<dyn Outlet>) -> Result<Session, Refusal>,
    ) -> Result<Self, Refusal> {
        let inner = Arc::new(Inner::default());
        let session = begin(Box::new(EmbeddedOutlet(Arc::clone(&inner), client)))?;
        Ok(Self { session, inner, next_tag: 0 })
    }

    /// Creates a queue, or verifies that it exists with the same settings. Returns the queue's
    /// name. If `name` is empty, the broker generates a unique one.
    pub async fn declare_queue(
        &mut self,
        name: &str,
        options: QueueOptions,
    ) -> Result<String, Refusal> {
        self.session.declare_queue(name, options).await
    }

    /// Creates a topic, or verifies that it exists.
    pub async fn declare_topic(&mut self, name: &str) -> Result<(), Refusal> {
        self.session.declare_topic(name).await
    }

    /// Publishes one message and waits for its confirm, which reports the durability level reached.
    pub async fn publish(
        &mut self,
        to: Destination<'_>,
        payload: &[u8],
    ) -> Result<Confirm, Refusal> {
        let to = self.session.destination(to);
        let properties = &Properties::NONE;
        let (level, is_durable) = (ConfirmLevel::Committed, true);
        let message = Outgoing { to, properties, payload, level, is_durable };
        let published = self.session.send(message).await?;
        if let Some(ticket) = published.after {
            self.session.committed(ticket).await?;
        }
        let (level, queues) = (published.level, published.queues);
        self.session.forget_destinations();
        Ok(Confirm { id: published.id.ok_or(Refusal::Closing)?, level, queues })
    }

    /// Starts a subscription.
    pub async fn subscribe(
        &mut self,
        to: Subscribed<'_>,
        options: SubscribeOptions,
    ) -> Result<Subscription, Refusal> {
        let tag = self.next_tag;
        self.next_tag += 1;
        self.session.subscribe(to, tag, options).await?;
        self.session.begin_deliveries();
        Ok(Subscription(tag))
    }

    /// Waits for the next message of a subscription. Fails if the subscription has ended.
    pub async fn next(&mut self, subscription: Subscription) -> Result<Delivered, Refusal> {
        loop {
            let news = self.inner.news.notified();
            {
                let mut waiting = self.inner.waiting.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(list) = waiting.by_tag.get_mut(&subscription.0)
                    && let Some(next) = list.pop_front()
                {
                    drop(waiting);
                    let next = next.map_err(|_| Refusal::NoSuchSubscription)?;
                    self.note_taken(next.payload.len());
                    return Ok(next);
                }
                if let Some(refusal) = waiting.refusal {
                    return Err(refusal);
                }
            }
            news.await;
        }
    }

    /// Resumes deliveries once the buffered bytes fall to half of their limit.
    fn note_taken(&self, bytes: usize) {
        let before = self.inner.waiting_bytes.fetch_sub(bytes, Ordering::SeqCst);
        let falls_below = |low: usize| before > low && before - bytes <= low;
        if falls_below(OUTBOX_BYTES_MAX / 2) || falls_below(OUTBOX_BYTES_MIN / 2) {
            self.session.outbox().flush();
        }
    }

    /// Acknowledges a delivery. The ack is synced to disk within 50 ms.
    pub fn ack(&mut self, delivered: &Delivered) -> Result<(), Refusal> {
        self.settle(delivered, Verdict::Ack)
    }

    /// Applies any verdict to a delivery, such as a nack or a reject.
    pub fn settle(&mut self, delivered: &Delivered, verdict: Verdict) -> Result<(), Refusal> {
        let mut results = Vec::with_capacity(1);
        self.session.settle(&[(Selector::One(delivered.handle), verdict)], &mut results);
        results.pop().unwrap_or(Err(Refusal::Closing)).map(|_| ())
    }

    /// Waits until all acks, nacks and rejects so far are on disk.
    pub async fn sync_settles(&mut self) -> Result<(), Refusal> {
        self.session.sync_settles().await
    }

    /// Returns the underlying session, which provides all other operations.
    pub fn session(&mut self) -> &mut Session {
        &mut self.session
    }
}
