//! What a session listens to: subscriptions, their credit, and when the first message may come.

use crate::delivery::live_router::{LiveId, LiveTarget};
use crate::delivery::outlet::{LiveFormat, Tag};
use crate::session::Session;
use courant_engine::{
    Engine, Operation, QueueId, Refusal, SessionId, SubscribeOptions, SubscriptionId,
};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// What stands behind a tag.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Held {
    Queue(SubscriptionId, Option<QueueId>),
    Live(LiveId),
    Copies(QueueId, LiveId),
}

/// How a subscription to a queue begins.
type Begin =
    fn(&mut Engine, SessionId, QueueId, SubscribeOptions) -> Result<SubscriptionId, Refusal>;

/// What a subscriber asks for.
#[derive(Clone)]
pub enum Subscribed<'a> {
    /// Messages of a queue, shared with its other subscribers.
    Queue(&'a str),
    /// The same for a session that claims some messages and goes: a queue that is deleted with its
    /// last consumer stays.
    Claim(&'a str),
    /// Messages of a topic or exchange (with that key) from now on, in a transient queue of the
    /// session's own. Here and below, a name without a key that is a pattern and no exchange's
    /// stands for all topics that match it.
    Topic(&'a str, &'a [u8]),
    /// Messages of a topic or exchange (with that key), kept for a durable subscriber of that
    /// name while it is away: in the queue `topic/name`.
    Durable(&'a str, &'a [u8], &'a str),
    /// Messages of a topic or exchange (with that key or pattern), straight to the connection, at
    /// most once.
    Live(&'a str, &'a [u8], Arc<dyn LiveFormat>),
    /// Copies of the messages that come into a queue from now on, at most once; the queue keeps
    /// them.
    Copies(&'a str, Arc<dyn LiveFormat>),
}

impl Session {
    /// Begins a subscription, to a topic as to the exchange that it is; its messages come to the
    /// outlet with the tag.
    pub async fn subscribe(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        self.prepare_subscription(to, tag, options).await?;
        let mut state = self.shard.lock();
        self.begun.drain(..).for_each(|id| state.engine.offer_turn(id));
        Ok(())
    }

    /// The same, but nothing comes from a queue before [`Self::begin_deliveries`]: the client hears
    /// first that the subscription is there.
    pub async fn prepare_subscription(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        if self.held.contains_key(&tag) {
            return Err(Refusal::SubscriptionExists);
        }
        let held = match to {
            Subscribed::Queue(name) => {
                self.subscribe_queue(name, tag, options, Engine::subscribe)?
            }
            Subscribed::Claim(name) => {
                self.subscribe_queue(name, tag, options, Engine::subscribe_in_passing)?
            }
            Subscribed::Topic(name, key) => {
                let place = self.listen_at(name, key).await?;
                self.subscribe_topic(place, tag, options)?
            }
            Subscribed::Durable(topic, key, name) => {
                let queue = self.join_subscriber(topic, key, name).await?;
                self.subscribe_queue(&queue, tag, options, Engine::subscribe)?
            }
            Subscribed::Live(name, key, format) => {
                let (name, key) = self.listen_at(name, key).await?;
                let state = self.shard.lock();
                let exchange = state.engine.live_place(self.id, name, key)?;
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
            state.tag(id, tag);
            state.engine.hold_turn(id);
            id
        };
        self.begun.push(id);
        Ok(Held::Queue(id, None))
    }

    fn subscribe_topic(
        &mut self,
        (name, key): (&str, &[u8]),
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<Held, Refusal> {
        let mut guard = self.shard.lock();
        let state = &mut *guard;
        let exchange = state.engine.source_of(self.id, name, key)?;
        let queue = state.engine.open_session_queue(self.id, exchange, key)?;
        let id = match state.engine.subscribe(self.id, queue, options) {
            Ok(id) => id,
            Err(refusal) => {
                state.engine.close_session_queue(self.id, queue, &mut state.effects);
                return Err(refusal);
            }
        };
        state.tag(id, tag);
        state.engine.hold_turn(id);
        self.begun.push(id);
        Ok(Held::Queue(id, Some(queue)))
    }

    /// Starts handing over to new subscriptions. Called once their reply was added.
    pub fn begin_deliveries(&mut self) {
        let begun = std::mem::take(&mut self.begun);
        let _ = self.step(|engine, _| begun.into_iter().for_each(|id| engine.offer_turn(id)));
    }

    /// Ends a subscription.
    pub fn unsubscribe(&mut self, tag: Tag) -> Result<(), Refusal> {
        let held = self.held.remove(&tag).ok_or(Refusal::NoSuchSubscription)?;
        match held {
            Held::Live(id) => {
                self.shard.router.remove(id);
                Ok(())
            }
            Held::Copies(queue, id) => {
                self.shard.router.remove_copies(queue, id);
                Ok(())
            }
            Held::Queue(id, own) => {
                let session = self.id;
                self.step(|engine, effects| {
                    let done = engine.unsubscribe(session, id);
                    if let Some(queue) = own {
                        engine.close_session_queue(session, queue, effects);
                    }
                    done
                })?
            }
        }
    }

    /// Forgets a subscription that the broker ended.
    pub fn forget(&mut self, tag: Tag) {
        self.held.remove(&tag);
    }

    /// Lets that many more deliveries of a subscription be open at a time.
    pub fn credit(&mut self, tag: Tag, more: u32) -> Result<(), Refusal> {
        let session = self.id;
        match self.held.get(&tag) {
            Some(Held::Queue(id, _)) => {
                let id = *id;
                self.step(|engine, _| engine.add_credit(session, id, more))?
            }
            Some(Held::Live(_) | Held::Copies(..)) => Err(Refusal::NotSupported),
            None => Err(Refusal::NoSuchSubscription),
        }
    }

    /// Gives a subscription to a queue another priority than 0: those with a higher one get
    /// messages as long as they have credit, and the others what is left.
    pub fn set_priority(&mut self, tag: Tag, priority: i32) -> Result<(), Refusal> {
        match self.held.get(&tag) {
            Some(Held::Queue(id, _)) => {
                self.shard.lock().engine.set_priority(*id, priority);
                Ok(())
            }
            Some(Held::Live(_) | Held::Copies(..)) => Err(Refusal::NotSupported),
            None => Err(Refusal::NoSuchSubscription),
        }
    }

    /// Keeps others from consuming the queue of a subscription as long as that goes on. Refused if
    /// somebody does.
    pub fn consume_alone(&mut self, tag: Tag) -> Result<(), Refusal> {
        match self.held.get(&tag) {
            Some(Held::Queue(id, _)) => self.shard.lock().engine.consume_alone(*id),
            Some(Held::Live(_) | Held::Copies(..)) => Err(Refusal::NotSupported),
            None => Err(Refusal::NoSuchSubscription),
        }
    }

    /// Lets so many messages, and bytes of them, be open at a time over all subscriptions; `None`
    /// means no bound. One that is larger than all these bytes comes alone.
    pub fn set_credit(&mut self, messages: Option<u32>, bytes: Option<u64>) {
        let session = self.id;
        let _ = self.step(|engine, _| engine.set_credit(session, messages, bytes));
    }
}
