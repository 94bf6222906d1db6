//! A session's subscriptions, their prefetch limits, and the start of their deliveries.

use super::ShardSession;
use crate::delivery::live_router::{LiveId, LiveTarget};
use crate::delivery::outlet::{LiveFormat, Tag};
use courant_engine::{
    Engine, Operation, QueueId, Refusal, SessionId, SubscribeOptions, SubscriptionId, internal,
};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

/// The subscription that a tag refers to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Held {
    Queue(SubscriptionId, Option<QueueId>),
    Live(LiveId),
    Copies(QueueId, LiveId),
}

/// The engine function that starts a queue subscription.
type Begin =
    fn(&mut Engine, SessionId, QueueId, SubscribeOptions) -> Result<SubscriptionId, Refusal>;

/// The source of a subscription.
#[derive(Clone)]
pub enum Subscribed<'a> {
    /// The messages of a queue, which are shared with its other consumers.
    Queue(&'a str),
    /// Like `Queue`, for a short-lived session that claims a few messages. The end of this
    /// subscription does not delete an auto-delete queue.
    Claim(&'a str),
    /// New messages of a topic, or of an exchange with the given key, through a transient queue
    /// that belongs to the session.
    ///
    /// In this and the following variants, a name without a key subscribes to all matching topics
    /// if it is a pattern and no exchange has that name.
    Topic(&'a str, &'a [u8]),
    /// The messages of a topic, or of an exchange with the given key, for the named durable
    /// subscriber. The queue `topic/name` keeps them while the subscriber is disconnected.
    Durable(&'a str, &'a [u8], &'a str),
    /// The messages of a topic, or of an exchange with the given key or pattern, sent directly to
    /// the connection at most once.
    Live(&'a str, &'a [u8], Arc<dyn LiveFormat>),
    /// Copies of the new messages that enter a queue, sent at most once. The queue keeps the
    /// originals.
    Copies(&'a str, Arc<dyn LiveFormat>),
}

impl<'a> Subscribed<'a> {
    /// Returns the name of the queue, topic or exchange.
    pub(crate) fn name(&self) -> &'a str {
        let (Self::Queue(name)
        | Self::Claim(name)
        | Self::Topic(name, _)
        | Self::Durable(name, ..)
        | Self::Live(name, ..)
        | Self::Copies(name, _)) = *self;
        name
    }
}

impl ShardSession {
    pub(crate) async fn prepare_subscription(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        if self.held.contains_key(&tag) {
            return Err(Refusal::SubscriptionExists);
        }
        let is_routed = matches!(to, Subscribed::Topic(..) | Subscribed::Live(..));
        let held = match to {
            Subscribed::Queue(name) => {
                self.subscribe_queue(name, tag, options, Engine::subscribe)?
            }
            Subscribed::Claim(name) => {
                self.subscribe_queue(name, tag, options, Engine::subscribe_in_passing)?
            }
            Subscribed::Topic(name, key) => {
                let place = self.listen_at(name, key).await?;
                let queue = Box::pin(self.open_session_queue(place)).await?;
                self.subscribe_session_queue(queue, tag, options)?
            }
            Subscribed::Durable(topic, key, name) => {
                let queue = self.join_subscriber(topic, key, name).await?;
                let held = self.subscribe_queue(&queue, tag, options, Engine::subscribe)?;
                if let Held::Queue(id, _) = held {
                    self.shard.lock().engine.end_with_topic(id, topic);
                }
                held
            }
            Subscribed::Live(name, key, format) => {
                let (name, key) = self.listen_at(name, key).await?;
                let mut state = self.shard.lock();
                let exchange = state.engine.live_place(self.id, name, key)?;
                state.engine.note_subscriber(exchange.0);
                let outbox = Arc::clone(&self.outbox);
                let target = LiveTarget { outbox, tag, format, dropped: AtomicU64::new(0) };
                Held::Live(self.shard.router.add(exchange, key, target))
            }
            Subscribed::Copies(name, format) => {
                let state = self.shard.lock();
                let queue = state.engine.queue_of(self.id, Operation::Consume, name)?;
                let outbox = Arc::clone(&self.outbox);
                let target = LiveTarget { outbox, tag, format, dropped: AtomicU64::new(0) };
                Held::Copies(queue, self.shard.router.add_copies(queue, target))
            }
        };
        self.held.insert(tag, held);
        if is_routed {
            self.report_routes().await.inspect_err(|_| _ = self.unsubscribe(tag))?;
        }
        Ok(())
    }

    fn subscribe_queue(
        &mut self,
        name: &str,
        tag: Tag,
        options: SubscribeOptions,
        begin: Begin,
    ) -> Result<Held, Refusal> {
        let id = {
            let mut state = self.shard.lock();
            let queue = state.engine.queue_of(self.id, Operation::Consume, name)?;
            let id = begin(&mut state.engine, self.id, queue, options)?;
            if name.starts_with(internal::SESSION) && self.outbox.client.door == "mqtt" {
                self.outbox.mqtt_queue.get_or_init(|| queue);
            }
            state.tag(id, tag);
            state.engine.hold_turn(id);
            id
        };
        self.begun.push(id);
        Ok(Held::Queue(id, None))
    }

    /// Creates the queue of a topic subscription.
    async fn open_session_queue(&mut self, (name, key): (&str, &[u8])) -> Result<QueueId, Refusal> {
        let (session, logged) = (self.id, OnceLock::new());
        {
            let engine = &mut self.shard.lock().engine;
            if !engine.logs_transient_queues(session) {
                let exchange = engine.source_of(session, name, key)?;
                return engine.open_session_queue(session, exchange, key);
            }
        }
        self.write_records(|engine, _| {
            let exchange = engine.source_of(session, name, key)?;
            let (queue, records) = engine.admit_session_queue(session, exchange, key)?;
            logged.get_or_init(|| queue);
            Ok(records)
        })
        .await?;
        logged.into_inner().ok_or(Refusal::NoSuchQueue)
    }

    /// Prepares a topic subscription on its queue, which may be from an earlier leader.
    pub(crate) fn subscribe_session_queue(
        &mut self,
        queue: QueueId,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<Held, Refusal> {
        let mut guard = self.shard.lock();
        let state = &mut *guard;
        if queue.is_durable() {
            state.engine.adopt_queue(self.id, queue)?;
        }
        let subscribed = state.engine.subscribe(self.id, queue, options);
        if subscribed.is_err() {
            state.engine.close_session_queue(self.id, queue, &mut state.effects);
        }
        let id = subscribed?;
        state.tag(id, tag);
        state.engine.hold_turn(id);
        self.begun.push(id);
        Ok(Held::Queue(id, Some(queue)))
    }

    /// Starts deliveries to new subscriptions.
    pub(crate) fn begin_deliveries(&mut self) {
        let begun = std::mem::take(&mut self.begun);
        let _ = self.step(|engine, _| begun.into_iter().for_each(|id| engine.begin_deliveries(id)));
    }

    /// Returns true if the session has a subscription, a claim or an exclusive queue.
    pub(crate) fn is_consumer(&self) -> bool {
        !self.held.is_empty() || self.shard.lock().engine.is_consumer(self.id)
    }

    /// Cancels a subscription.
    pub(crate) fn unsubscribe(&mut self, tag: Tag) -> Result<(), Refusal> {
        match self.held.remove(&tag).ok_or(Refusal::NoSuchSubscription)? {
            Held::Live(id) => self.shard.router.remove(id),
            Held::Copies(queue, id) => self.shard.router.remove_copies(queue, id),
            Held::Queue(id, own) => {
                let session = self.id;
                self.step(|engine, effects| {
                    let done = engine.unsubscribe(session, id);
                    if let Some(queue) = own {
                        engine.close_session_queue(session, queue, effects);
                    }
                    done
                })??;
            }
        }
        Ok(())
    }

    /// Releases the tag of a subscription that the broker has canceled.
    pub(crate) fn forget(&mut self, tag: Tag) {
        self.held.remove(&tag);
    }

    /// Raises the prefetch limit of a subscription by `more` deliveries.
    pub(crate) fn credit(&mut self, tag: Tag, more: u32) -> Result<(), Refusal> {
        let session = self.id;
        match self.held.get(&tag) {
            Some(&Held::Queue(id, _)) => self.step(|it, _| it.add_credit(session, id, more))?,
            Some(_) => Err(Refusal::NotSupported),
            None => Err(Refusal::NoSuchSubscription),
        }
    }

    /// Sets the priority of a queue subscription, which is 0 by default.
    pub(crate) fn set_priority(&mut self, tag: Tag, priority: i32) -> Result<(), Refusal> {
        match self.held.get(&tag) {
            Some(Held::Queue(id, _)) => {
                self.shard.lock().engine.set_priority(*id, priority);
                Ok(())
            }
            Some(_) => Err(Refusal::NotSupported),
            None => Err(Refusal::NoSuchSubscription),
        }
    }

    /// Declares that a prepared subscription runs its messages as independent jobs, and extends
    /// their leases while they run.
    pub(crate) fn mark_worker(&mut self, tag: Tag) {
        if let Some(Held::Queue(id, _)) = self.held.get(&tag) {
            self.shard.lock().engine.mark_worker(*id);
        }
    }

    /// Makes a subscription the exclusive consumer of its queue until it ends.
    pub(crate) fn consume_alone(&mut self, tag: Tag) -> Result<(), Refusal> {
        match self.held.get(&tag) {
            Some(Held::Queue(id, _)) => self.shard.lock().engine.consume_alone(*id),
            Some(_) => Err(Refusal::NotSupported),
            None => Err(Refusal::NoSuchSubscription),
        }
    }

    /// Sets the prefetch limits that all subscriptions of the session share, in messages and bytes.
    pub(crate) fn set_credit(&mut self, messages: Option<u32>, bytes: Option<u64>) {
        let session = self.id;
        let _ = self.step(|engine, _| engine.set_credit(session, messages, bytes));
    }
}
