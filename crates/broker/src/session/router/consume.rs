//! Subscriptions and claims on other shards.

use super::Router;
use super::links::{Links, Subscription};
use crate::delivery::body::Bodies;
use crate::delivery::link::frame::{event, put};
use crate::delivery::outlet::{LiveFormat, LiveMessage, Tag};
use crate::limits::SHARD;
use crate::message::envelope;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::claim::Claimed;
use crate::session::local::resumable::{Description, Source};
use crate::session::local::subscribe::{Held, Subscribed};
use crate::shard::Shard;
use courant_engine::limits::CREDIT_MAX;
use courant_engine::partition::ShardSet;
use courant_engine::{Delivery, Lease, MessageId, QueueId, Refusal, Settling, SubscribeOptions};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};
use std::mem::replace;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The number by which live routing tells the frames of links from those of protocols.
const LINK_FORMAT: u8 = u8::MAX;

/// A change of a subscription.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Change {
    Credit(u32),
    Priority(i32),
    Exclusive,
    Unsubscribe,
    Forget,
}

/// A claimed message with its body.
#[derive(Serialize, Deserialize)]
pub(crate) struct Taken(Delivery, ByteBuf);

/// Applies the settings of the home's session.
#[derive(Serialize, Deserialize)]
pub(crate) struct Configure {
    pub(crate) credit: (Option<u32>, Option<u64>),
    pub(crate) counts_every_return: bool,
}

impl Call for Configure {
    const NAME: &'static str = "configure_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Each
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) {
        session.configure(self.credit, self.counts_every_return);
    }
}

/// Applies [`Session::deliver_as_stream`].
#[derive(Serialize, Deserialize)]
pub(crate) struct DeliverAsStream;

impl Call for DeliverAsStream {
    const NAME: &'static str = "deliver_as_stream_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Each
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) {
        session.deliver_as_stream();
        session.describe_again(None, |it| !replace(&mut it.is_stream, true));
    }
}

/// Applies [`Session::mark_worker`].
#[derive(Serialize, Deserialize)]
pub(crate) struct MarkWorker {
    tag: Tag,
}

impl Call for MarkWorker {
    const NAME: &'static str = "mark_worker_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Each
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) {
        let Self { tag } = self;
        session.mark_worker(tag);
        session.describe_again(Some(tag), |it| !replace(&mut it.is_worker, true));
    }
}

/// Prepares a subscription. `names` are its source, its key and its durable name, and `tag` has
/// the name that the client gave it. The key of a queue is the pattern of its group, if any.
#[derive(Serialize, Deserialize)]
pub(crate) struct Subscribe<'a> {
    source: Source,
    #[serde(borrow)]
    names: (&'a str, &'a Bytes, &'a str),
    #[serde(borrow)]
    tag: (Tag, Option<&'a Bytes>),
    options: SubscribeOptions,
}

impl Call for Subscribe<'_> {
    const NAME: &'static str = "subscribe_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.names.0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { source, names, tag, options } = self;
        let description = Description {
            source,
            names: (names.0.to_owned(), names.1.to_owned(), names.2.to_owned()),
            label: tag.1.map(Bytes::to_owned),
            options,
            ..Description::default()
        };
        session.subscribe_described(tag.0, description).await
    }
}

/// Sets the arguments that lists show for a subscription.
#[derive(Serialize, Deserialize)]
pub(crate) struct SetArguments<'a> {
    tag: Tag,
    json: &'a str,
}

impl Call for SetArguments<'_> {
    const NAME: &'static str = "set_arguments_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Each
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) {
        let Self { tag, json } = self;
        session.outbox.linked.get().inspect(|it| it.names.set_arguments(tag, Some(json.into())));
        session.describe_again(Some(tag), |it| it.arguments.replace(json.into()).is_none());
    }
}

/// Starts the deliveries of new subscriptions.
#[derive(Serialize, Deserialize)]
pub(crate) struct BeginDeliveries;

impl Call for BeginDeliveries {
    const NAME: &'static str = "begin_deliveries_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Each
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) {
        session.begin_deliveries();
        session.describe_again(None, |it| !replace(&mut it.is_delivering, true));
    }
}

/// Changes a subscription.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeSubscription {
    tag: Tag,
    change: Change,
}

impl Call for ChangeSubscription {
    const NAME: &'static str = "change_subscription_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Each
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { tag, change } = self;
        if matches!(change, Change::Unsubscribe | Change::Forget) {
            session.outbox.name_subscription(tag, None);
            session.resumable.as_mut().map(|it| it.subscriptions.remove(&tag));
            session.tell_home(event::UNSUBSCRIBED, |out| out.extend(tag.to_le_bytes()));
        }
        match change {
            Change::Credit(more) => session.credit(tag, more),
            Change::Priority(priority) => session.set_priority(tag, priority),
            Change::Exclusive => session.consume_alone(tag),
            Change::Unsubscribe => {
                let routes_version = session.shard.routes.changes();
                session.unsubscribe(tag)?;
                session.report_ended_queues(routes_version).await;
                Ok(())
            }
            Change::Forget => {
                session.forget(tag);
                Ok(())
            }
        }?;
        session.describe_again(Some(tag), |it| {
            match change {
                Change::Credit(more) => {
                    it.options.credit = it.options.credit.saturating_add(more).min(CREDIT_MAX);
                }
                Change::Priority(priority) => it.priority = priority,
                Change::Exclusive => it.is_exclusive = true,
                Change::Unsubscribe | Change::Forget => {}
            }
            true
        });
        Ok(())
    }
}

/// Claims one message.
#[derive(Serialize, Deserialize)]
pub(crate) struct Claim<'a> {
    pub(crate) queue: &'a str,
    pub(crate) settling: Settling,
    pub(crate) visibility_ms: Option<u64>,
}

impl Call for Claim<'_> {
    const NAME: &'static str = "claim_at";
    type Reply = Result<Taken, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, settling, visibility_ms } = self;
        if session.resumable.is_none() {
            return session.claim(queue, settling, visibility_ms).await.map(|it| Taken::of(&it));
        }
        let mut taken = Taken::of(&session.claim(queue, Settling::Manual, visibility_ms).await?);
        session.describe_claim(queue, &taken.0, (settling, visibility_ms));
        if settling == Settling::Auto {
            taken.0.lease = Lease::NONE;
        }
        Ok(taken)
    }
}

/// Receives a batch of messages.
#[derive(Serialize, Deserialize)]
pub(crate) struct Receive<'a> {
    queue: &'a str,
    max: u32,
    times: (Duration, Option<Duration>),
}

impl Call for Receive<'_> {
    const NAME: &'static str = "receive_at";
    type Reply = Result<Vec<Taken>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        Ok(session
            .receive(self.queue, self.max, self.times.0, self.times.1)
            .await?
            .iter()
            .map(Taken::of)
            .collect())
    }
}

impl Taken {
    fn of(claimed: &Claimed) -> Self {
        Self(claimed.delivery, claimed.batch.body(claimed.at).to_vec().into())
    }

    pub(crate) fn into_claimed(self) -> Claimed {
        let (Self(delivery, body), mut bodies) = (self, Bodies::new(0));
        let (id, at) = (MessageId { shard: SHARD, seq: delivery.seq }, bodies.add(&body));
        Claimed { id, delivery, batch: bodies.seal(), at }
    }
}

/// Encodes live messages for the home, which has the client's format.
pub(crate) struct LinkFormat([u8; size_of::<Tag>()], Weak<Shard>);

impl LinkFormat {
    pub(crate) fn new(tag: Tag, session: &ShardSession) -> Self {
        Self(tag.to_le_bytes(), Arc::downgrade(&session.shard))
    }
}

impl LiveFormat for LinkFormat {
    fn door(&self) -> u8 {
        LINK_FORMAT
    }

    fn prefix(&self) -> &[u8] {
        &self.0
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        self.encode_with_id(out, message, None);
    }

    fn encode_with_id(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>, id: Option<MessageId>) {
        put(out, event::LIVE, |out| {
            out.extend_from_slice(&self.0);
            out.extend_from_slice(&id.map_or(0, |id| id.seq).to_le_bytes());
            // Only MQTT reports a deadline, and its connections have the time of shard 0.
            let shard = message.properties.deadline_ms.and_then(|_| self.1.upgrade());
            let converted = shard.and_then(|it| it.clock.offset_to(0).convert(message.properties));
            let properties = converted.as_ref().unwrap_or(message.properties);
            envelope::encode(out, (message.exchange, message.key), b"", properties);
            out.extend_from_slice(message.payload);
        });
    }
}

impl Router {
    /// Prepares a subscription on the owner of its source.
    pub(crate) async fn subscribe_linked(
        &mut self,
        shard: u16,
        to: Subscribed<'_>,
        (tag, options): (Tag, SubscribeOptions),
    ) -> Result<(), Refusal> {
        let name = to.name();
        let group = self
            .local
            .shard
            .lock()
            .engine
            .group_key(self.local.id, name)
            .unwrap_or_default()
            .to_owned();
        let (source, key, durable, format) = match to {
            Subscribed::Queue(_) => (Source::Queue, group.as_bytes(), "", None),
            Subscribed::Claim(_) => (Source::Claim, &[][..], "", None),
            Subscribed::Topic(_, key) => (Source::Topic, key, "", None),
            Subscribed::Durable(_, key, durable) => (Source::Durable, key, durable, None),
            Subscribed::Live(_, key, format) => (Source::Live, key, "", Some(format)),
            Subscribed::Copies(_, format) => (Source::Copies, &[][..], "", Some(format)),
        };
        let is_live = format.is_some();
        if !is_live && options.settling == Settling::Manual {
            self.note_consuming(shard);
        }
        self.link(shard).inspect(|link| link.set_format(tag, format));
        let names = (name, Bytes::new(key), durable);
        let label = self.local.outbox.client.names.name_of(tag);
        let named = (tag, label.as_deref().map(Bytes::new));
        let subscribed =
            self.call(Subscribe { source, names, tag: named, options }).await.flatten();
        if subscribed.is_ok() {
            if let Some(json) = self.local.outbox.client.names.arguments_of(tag) {
                self.link(shard)
                    .inspect(|link| link.notify(&SetArguments { tag, json: &json }.request()));
            }
            if let Some(links) = self.role.links_mut() {
                links.subscriptions.insert(tag, Subscription { shard, is_live });
                links.begun = links.begun.with(shard);
            }
        } else {
            self.link(shard).inspect(|link| link.set_format(tag, None));
        }
        subscribed
    }

    /// Starts the deliveries of the new subscriptions on other shards.
    pub(crate) fn begin_linked_deliveries(&mut self) {
        let begun = self.role.links_mut().map(|links| std::mem::take(&mut links.begun));
        for shard in begun.unwrap_or(ShardSet::NONE).iter() {
            self.link(shard).inspect(|link| link.notify(&BeginDeliveries.request()));
        }
    }

    /// Changes a subscription on another shard, without waiting.
    pub(crate) fn change_linked(&mut self, shard: u16, tag: Tag, change: Change) {
        let is_end = matches!(change, Change::Unsubscribe | Change::Forget);
        if let Some(links) = self.role.links_mut().filter(|_| is_end) {
            links.subscriptions.remove(&tag);
        }
        let Some(link) = self.link(shard) else { return };
        link.notify(&ChangeSubscription { tag, change }.request());
        if is_end {
            link.set_format(tag, None);
        }
        if matches!(change, Change::Unsubscribe) {
            // Later replies wait until the shard has sent all that it has for this session.
            let barrier = link.barrier(false);
            self.local.outbox.hold_replies(self.local.outbox.join(None, &[barrier]));
        }
    }

    pub(crate) async fn become_exclusive(&mut self, tag: Tag) -> Result<(), Refusal> {
        match self.subscription(tag) {
            Some(it) => {
                self.call_on(it.shard, ChangeSubscription { tag, change: Change::Exclusive })
                    .await?
            }
            None => self.local.consume_alone(tag),
        }
    }

    /// Receives messages on another shard.
    pub(crate) async fn receive_linked(
        &mut self,
        (shard, queue): (u16, &str),
        max: u32,
        times: (Duration, Option<Duration>),
    ) -> Result<Vec<Claimed>, Refusal> {
        self.note_consuming(shard);
        let outbox = Arc::clone(&self.local.outbox);
        let taken = tokio::select! {
            biased;
            taken = self.call(Receive { queue, max, times }) => taken??,
            () = outbox.closed() => return outbox.refusal().map_or(Ok(Vec::new()), Err),
        };
        Ok(taken.into_iter().map(Taken::into_claimed).collect())
    }

    /// Returns the subscription with this tag, if it is on another shard.
    fn subscription(&self, tag: Tag) -> Option<Subscription> {
        self.role.links()?.subscriptions.get(&tag).copied()
    }

    pub(crate) async fn prepare_subscription(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        if self.local.held.contains_key(&tag) || self.subscription(tag).is_some() {
            return Err(Refusal::SubscriptionExists);
        }
        let mut retries = 0;
        loop {
            let prepared = match self.other_shard(to.name()) {
                Some(shard) => {
                    Box::pin(self.subscribe_linked(shard, to.clone(), (tag, options))).await
                }
                None => self.local.prepare_subscription(to.clone(), tag, options).await,
            };
            match prepared {
                Err(refusal) if self.retries_after(refusal, &mut retries).await => {}
                done => return done,
            }
        }
    }

    pub(crate) fn begin_deliveries(&mut self) {
        self.begin_linked_deliveries();
        self.local.begin_deliveries();
    }

    pub(crate) fn is_consumer(&self) -> bool {
        let consumes = |it: &Links| {
            !it.subscriptions.is_empty() || it.open.values().any(|link| link.has_unacked())
        };
        self.role.links().is_some_and(consumes) || self.local.is_consumer()
    }

    pub(crate) fn unsubscribe(&mut self, tag: Tag) -> Result<(), Refusal> {
        let Some(it) = self.subscription(tag) else { return self.local.unsubscribe(tag) };
        self.change_linked(it.shard, tag, Change::Unsubscribe);
        Ok(())
    }

    pub(crate) fn forget(&mut self, tag: Tag) {
        match self.subscription(tag) {
            Some(it) => self.change_linked(it.shard, tag, Change::Forget),
            None => self.local.forget(tag),
        }
    }

    pub(crate) fn credit(&mut self, tag: Tag, more: u32) -> Result<(), Refusal> {
        let Some(it) = self.subscription(tag) else { return self.local.credit(tag, more) };
        self.change_consumer(it, tag, Change::Credit(more))
    }

    pub(crate) fn set_priority(&mut self, tag: Tag, priority: i32) -> Result<(), Refusal> {
        let Some(it) = self.subscription(tag) else {
            return self.local.set_priority(tag, priority);
        };
        self.change_consumer(it, tag, Change::Priority(priority))
    }

    /// Like [`Self::change_linked`], for a change that needs a queue.
    fn change_consumer(
        &mut self,
        it: Subscription,
        tag: Tag,
        change: Change,
    ) -> Result<(), Refusal> {
        if it.is_live {
            return Err(Refusal::NotSupported);
        }
        self.change_linked(it.shard, tag, change);
        Ok(())
    }

    pub(crate) fn mark_worker(&mut self, tag: Tag) {
        let Some(it) = self.subscription(tag) else { return self.local.mark_worker(tag) };
        self.link(it.shard).inspect(|link| link.notify(&MarkWorker { tag }.request()));
    }

    pub(crate) fn consume_alone(&mut self, tag: Tag) -> Result<(), Refusal> {
        match self.subscription(tag) {
            Some(_) => Err(Refusal::NotSupported),
            None => self.local.consume_alone(tag),
        }
    }

    pub(crate) fn set_credit(&mut self, messages: Option<u32>, bytes: Option<u64>) {
        self.local.set_credit(messages, bytes);
        if let Some(links) = self.role.links_mut() {
            links.credit = (messages, bytes);
            links.configure();
        }
    }

    pub(crate) fn count_every_return(&mut self) {
        self.local.count_every_return();
        if let Some(links) = self.role.links_mut() {
            links.counts_every_return = true;
            links.configure();
        }
    }

    pub(crate) fn deliver_as_stream(&mut self) {
        self.local.deliver_as_stream();
        for link in self
            .role
            .links()
            .into_iter()
            .flat_map(|it| it.open.values())
            .filter(|it| !it.is_dormant())
        {
            link.notify(&DeliverAsStream.request());
        }
    }

    pub(crate) async fn claim(
        &mut self,
        queue: &str,
        settling: Settling,
        visibility_ms: Option<u64>,
    ) -> Result<Claimed, Refusal> {
        let Some(shard) = self.other_shard(queue) else {
            return self.local.claim(queue, settling, visibility_ms).await;
        };
        self.note_consuming(shard);
        Ok(self.call(Claim { queue, settling, visibility_ms }).await??.into_claimed())
    }

    pub(crate) async fn receive(
        &mut self,
        queue: &str,
        max: u32,
        wait: Duration,
        lease: Option<Duration>,
    ) -> Result<Vec<Claimed>, Refusal> {
        match self.other_shard(queue) {
            Some(shard) => Box::pin(self.receive_linked((shard, queue), max, (wait, lease))).await,
            None => self.local.receive(queue, max, wait, lease).await,
        }
    }

    /// Starts a subscription, whose messages are passed to the outlet with `tag`.
    pub(crate) async fn subscribe(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        self.prepare_subscription(to, tag, options).await?;
        self.begin_linked_deliveries();
        let mut state = self.local.shard.lock();
        self.local.begun.drain(..).for_each(|id| state.engine.begin_deliveries(id));
        Ok(())
    }
}

impl ShardSession {
    /// Applies the settings that a link has brought.
    pub(crate) fn configure(&mut self, credit: (Option<u32>, Option<u64>), counts_returns: bool) {
        self.set_credit(credit.0, credit.1);
        if counts_returns {
            self.count_every_return();
        }
    }

    /// Prepares a subscription that a link has brought.
    pub(crate) async fn subscribe_described(
        &mut self,
        tag: Tag,
        mut it: Description,
    ) -> Result<(), Refusal> {
        let (name, key, durable) = &it.names;
        let format = Arc::new(LinkFormat::new(tag, self));
        if matches!(it.source, Source::Queue) && !key.is_empty() {
            self.shard.lock().engine.join_group(self.id, name, &String::from_utf8_lossy(key));
        }
        let to = match it.source {
            Source::Queue => Subscribed::Queue(name),
            Source::Claim => Subscribed::Claim(name),
            Source::Topic => Subscribed::Topic(name, key),
            Source::Durable => Subscribed::Durable(name, key, durable),
            Source::Live => Subscribed::Live(name, key, format),
            Source::Copies => Subscribed::Copies(name, format),
        };
        if let (Subscribed::Topic(..), Some(queue)) = (&to, it.queue) {
            let held = self.subscribe_session_queue(queue, tag, it.options)?;
            self.held.insert(tag, held);
        } else {
            self.prepare_subscription(to, tag, it.options).await?;
        }
        self.outbox.name_subscription(tag, it.label.as_deref().map(Vec::as_slice));
        self.outbox
            .linked
            .get()
            .inspect(|linked| linked.names.set_arguments(tag, it.arguments.clone()));
        let Some(resumable) = &mut self.resumable else { return Ok(()) };
        if let Some(&Held::Queue(id, _)) = self.held.get(&tag) {
            let engine = &mut self.shard.lock().engine;
            it.queue = engine.queue_of_subscription(id);
            it.is_acked_by_node =
                it.options.settling == Settling::Auto && it.queue.is_some_and(QueueId::is_durable);
            if it.is_acked_by_node {
                engine.await_node_acks(id);
            }
        }
        it.put(tag, &mut resumable.events);
        resumable.subscriptions.insert(tag, it);
        Ok(())
    }

    /// Declares that the prepared subscriptions process their messages in order and acknowledge
    /// them much later.
    pub(crate) fn deliver_as_stream(&mut self) {
        self.shard.lock().engine.deliver_as_stream(self.id);
    }
}
