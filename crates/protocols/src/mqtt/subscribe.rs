//! Subscriptions: live ones for quality 0, all others by the client's own queue, and shared ones by
//! the queue of their group.

use super::deliveries::OWN;
use super::handler::Handler;
use super::message::{PublishProperties, flag};
use super::outlet::LivePublishes;
use super::problem::reason_of;
use super::retained::RetainedMessage;
use super::saved::{self, SavedFilter, SessionRecord, state_queue};
use super::sys;
use super::topic::{QUEUE, Wanted, matches, pattern};
use crate::publish::properties_in;
use courant::limits::{CREDIT_MAX, VISIBILITY_MS_MAX};
use courant::{
    ALL_TOPICS, BindTo, ConfirmLevel, Destination, Outgoing, QueueOptions, QueuePolicies, Refusal,
    SubscribeOptions, Subscribed, Tag, Topology,
};
use courant_wire::mqtt::property::id;
use courant_wire::mqtt::reply::{self, Publication};
use courant_wire::mqtt::request::SHARE;
use courant_wire::mqtt::{Filter, PacketKind, Subscribe, Unsubscribe, Version, reason};
use std::sync::Arc;

/// The subscription to the queue of what is remembered, which gets nothing.
const STATE: Tag = Tag::MAX;

/// How the messages of a subscription come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    /// By the client's own queue.
    Queue,
    /// Straight from the publisher.
    Live(Tag),
    /// By the queue of a group, or any other.
    Shared(Tag),
}

/// A subscription of a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subscription {
    way: Way,
    wanted: Wanted,
}

impl Handler {
    pub(super) async fn subscribe(&mut self, subscribe: &Subscribe<'_>) -> Result<(), Refusal> {
        let number = subscribe.properties.number(id::SUBSCRIPTION_ID).unwrap_or(0);
        let (mut reasons, mut early) = (Vec::new(), Vec::new());
        for filter in subscribe.filters() {
            let Filter { text, qos, no_local, as_published, retain_handling } = filter;
            let wanted = Wanted { qos, no_local, as_published, id: number };
            let is_new = !self.subscriptions.contains_key(text);
            reasons.push(match self.want(text, wanted).await {
                Ok(()) => {
                    if retain_handling == 0 || retain_handling == 1 && is_new {
                        early.push((text, wanted));
                    }
                    if text.starts_with(sys::PREFIX) { 0 } else { qos }
                }
                Err(Refusal::Closing) => return Err(Refusal::Closing),
                Err(_) if self.agreed.version < Version::V5 => reason::UNSPECIFIED,
                Err(refusal) => match reason_of(refusal) {
                    reason @ (reason::NOT_AUTHORIZED | reason::QUOTA) => reason,
                    reason::TOPIC => reason::FILTER,
                    _ => reason::UNSPECIFIED,
                },
            });
        }
        self.remember().await?;
        let what = (PacketKind::SubAck, subscribe.id);
        reply::answers(&mut self.replies, self.agreed.version, what, &reasons);
        self.reply();
        self.session.begin_deliveries();
        for (filter, wanted) in early {
            if filter.starts_with(sys::PREFIX) {
                self.send_sys(filter).await?;
            } else if !filter.starts_with(SHARE) {
                self.send_retained(filter, wanted).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self, wanted: &Unsubscribe<'_>) -> Result<(), Refusal> {
        let mut reasons = Vec::new();
        for filter in wanted.filters() {
            reasons.push(match self.subscriptions.remove(filter) {
                Some(subscription) => {
                    self.want_no_more(filter, subscription.way).await?;
                    reason::SUCCESS
                }
                None => reason::NO_SUBSCRIPTION,
            });
        }
        self.remember().await?;
        let what = (PacketKind::UnsubAck, wanted.id);
        reply::answers(&mut self.replies, self.agreed.version, what, &reasons);
        self.reply();
        Ok(())
    }

    /// Begins a subscription, or changes what it says.
    async fn want(&mut self, text: &str, wanted: Wanted) -> Result<(), Refusal> {
        let shared = text.strip_prefix(SHARE).and_then(|shared| shared.split_once('/'));
        let (group, filter) = match shared {
            Some((group, filter)) => (Some(group), filter),
            None => (None, text),
        };
        let (key, finds_more) = pattern(filter);
        let before = self.subscriptions.get(text).copied();
        let way = match (before.map(|before| before.way), group) {
            (Some(Way::Shared(tag)), _) => Way::Shared(tag),
            (_, Some(group)) => Way::Shared(self.share((group, &key)).await?),
            (_, None) if filter.starts_with(QUEUE) => {
                let (queue, tag) = (filter.strip_prefix(QUEUE).unwrap_or_default(), self.new_tag());
                let to = Subscribed::Queue(queue);
                self.session.prepare_subscription(to, tag, listening()).await?;
                Way::Shared(tag)
            }
            (_, None) if filter.starts_with(sys::PREFIX) => {
                self.sys = Some(sys::listen(&self.door).await?);
                let key = key.get(sys::PREFIX.len()..).unwrap_or_default();
                Way::Live(self.listen((sys::EXCHANGE, key), (filter, wanted)).await?)
            }
            (_, None) if wanted.qos == 0 && !wanted.no_local && !finds_more => {
                Way::Live(self.listen((ALL_TOPICS, &key), (filter, wanted)).await?)
            }
            (_, None) => {
                self.have_queue().await?;
                self.deliveries.want(text, wanted);
                if before.is_none_or(|before| before.way != Way::Queue) {
                    let (exchange, to) = (ALL_TOPICS, BindTo::Queue(&self.queue));
                    let bound = self.session.change(Topology::Bind { exchange, to, key: &key });
                    if let Err(refusal) = bound.await {
                        self.deliveries.want_no_more(text);
                        return Err(refusal);
                    }
                }
                Way::Queue
            }
        };
        if let Way::Shared(tag) = way {
            self.deliveries.share(tag, Some(wanted));
        }
        if let Some(before) = before.filter(|before| before.way != way) {
            self.want_no_more(text, before.way).await?;
        }
        self.subscriptions.insert(text.into(), Subscription { way, wanted });
        Ok(())
    }

    /// Begins a live subscription.
    async fn listen(
        &mut self,
        (exchange, key): (&str, &[u8]),
        (filter, wanted): (&str, Wanted),
    ) -> Result<Tag, Refusal> {
        let tag = self.new_tag();
        let format = Arc::new(LivePublishes::new(self.agreed, (filter, wanted)));
        let to = Subscribed::Live(exchange, key, format);
        self.session.prepare_subscription(to, tag, SubscribeOptions::default()).await?;
        Ok(tag)
    }

    async fn want_no_more(&mut self, text: &str, way: Way) -> Result<(), Refusal> {
        match way {
            Way::Live(tag) => self.session.unsubscribe(tag)?,
            Way::Shared(tag) => {
                self.deliveries.share(tag, None);
                self.session.unsubscribe(tag)?;
            }
            Way::Queue => {
                self.deliveries.want_no_more(text);
                let (key, _) = pattern(text);
                let (exchange, to) = (ALL_TOPICS, BindTo::Queue(&self.queue));
                let change = Topology::Unbind { exchange, to, key: &key };
                match self.session.change(change).await {
                    Ok(()) | Err(Refusal::NoSuchBinding) => {}
                    Err(refusal) => return Err(refusal),
                }
            }
        }
        Ok(())
    }

    fn new_tag(&mut self) -> Tag {
        self.next_tag += 1;
        self.next_tag
    }

    /// Joins a group: a durable subscriber of that name, as other protocols have it. It goes with
    /// its last member, or stays as long as the session of the first.
    async fn share(&mut self, (group, key): (&str, &[u8])) -> Result<Tag, Refusal> {
        let topic = std::str::from_utf8(key).unwrap_or_default();
        let passing = QueueOptions { durable: false, auto_delete: true, ..QueueOptions::default() };
        let policies = if self.is_kept {
            saved::policies(self.expiry_s)
        } else {
            QueuePolicies::from(passing)
        };
        let queue = self.session.join_group(topic, group, &policies).await?;
        let tag = self.new_tag();
        self.session.prepare_subscription(Subscribed::Queue(&queue), tag, listening()).await?;
        Ok(tag)
    }

    /// Sees that the client has a queue, and gets its messages.
    pub(super) async fn have_queue(&mut self) -> Result<(), Refusal> {
        if self.has_queue {
            return Ok(());
        }
        if !self.is_kept {
            let options =
                QueueOptions { durable: false, exclusive: true, ..QueueOptions::default() };
            let mut policies = QueuePolicies::from(options);
            policies.max_priority = 0;
            self.session.declare_queue_with(&self.queue, &policies).await?;
        }
        let to = Subscribed::Queue(&self.queue);
        self.session.prepare_subscription(to, OWN, listening()).await?;
        if self.is_kept {
            // It goes when nobody listens to it.
            let (state, options) = (state_queue(&self.queue), SubscribeOptions::default());
            let options = SubscribeOptions { credit: 0, ..options };
            self.session.prepare_subscription(Subscribed::Queue(&state), STATE, options).await?;
        }
        self.has_queue = true;
        Ok(())
    }

    /// Writes down what the client is subscribed to, if its session outlives the connection.
    async fn remember(&mut self) -> Result<(), Refusal> {
        if !self.is_kept {
            return Ok(());
        }
        let all = self.subscriptions.iter();
        let subscriptions = all.map(|(text, it)| SavedFilter::new(text, it.wanted)).collect();
        let note = SessionRecord::Client { user: self.principal.name.clone(), subscriptions };
        let written = saved::write(&mut self.session, &self.queue, &note).await?;
        self.session.published().await?;
        if let Some(before) = std::mem::replace(&mut self.note, written.id) {
            self.cancel_note(before).await?;
        }
        Ok(())
    }

    /// Begins again what a client was subscribed to.
    pub(super) async fn resume(&mut self, subscriptions: &[SavedFilter]) -> Result<(), Refusal> {
        for saved in subscriptions {
            let (text, wanted) = (&saved.filter, saved.wanted());
            if let Err(refusal) = self.want(text, wanted).await {
                let (queue, filter) = (&self.queue, text);
                tracing::warn!(queue, filter, %refusal, "a subscription does not go on");
                // Its messages would still come into the client's queue. If this fails, too, the
                // client is let in all the same: its own filters find what it gets.
                let _ = self.want_no_more(text, Way::Queue).await;
            }
        }
        Ok(())
    }

    /// Sends the retained messages that a new subscription wants: at once, or by the client's own
    /// queue.
    async fn send_retained(&mut self, filter: &str, wanted: Wanted) -> Result<(), Refusal> {
        let space = self.space().await?;
        let mut after: Option<Box<str>> = None;
        loop {
            let now_ms = self.session.now_ms();
            let (found, next) = space.find(filter, after.as_deref(), now_ms);
            for some in found.chunks(RETAINED_AT_ONCE) {
                self.send_some(some, wanted).await?;
            }
            if next.is_none() {
                return Ok(());
            }
            after = next;
            // There may be very many, and others want to be served too.
            tokio::task::yield_now().await;
        }
    }

    /// Sends how the broker is doing.
    async fn send_sys(&mut self, filter: &str) -> Result<(), Refusal> {
        let space = self.space().await?;
        for (topic, value) in sys::values(&self.door, &space) {
            let topic = format!("{}{topic}", sys::PREFIX);
            if matches(filter, &topic) {
                let publication = Publication {
                    is_again: false,
                    qos: 0,
                    is_retained: true,
                    topic: topic.as_bytes(),
                    id: 0,
                    properties: (self.agreed.version == Version::V5).then_some(&[]),
                    payload: value.as_bytes(),
                };
                publication.write(&mut self.replies);
            }
        }
        self.reply();
        Ok(())
    }

    async fn send_some(
        &mut self,
        some: &[Arc<RetainedMessage>],
        wanted: Wanted,
    ) -> Result<(), Refusal> {
        let now_ms = self.session.now_ms();
        let is_direct = |last: &&Arc<RetainedMessage>| wanted.qos.min(last.message.qos) == 0;
        for last in some.iter().filter(is_direct) {
            let message = &last.message;
            let mut properties = Vec::new();
            if wanted.id > 0 {
                let number = courant_wire::mqtt::Value::Number(wanted.id);
                courant_wire::mqtt::property::put(&mut properties, id::SUBSCRIPTION_ID, number);
            }
            last.write_properties(&mut properties, now_ms);
            let publication = Publication {
                is_again: false,
                qos: 0,
                is_retained: true,
                topic: message.topic.as_bytes(),
                id: 0,
                properties: (self.agreed.version == Version::V5).then_some(&properties),
                payload: &message.payload,
            };
            if publication.size() <= self.agreed.packet_bytes_max {
                publication.write(&mut self.replies);
            }
        }
        self.reply();
        for last in some.iter().filter(|last| !is_direct(last)) {
            self.queue_retained(last).await?;
        }
        let outbox = Arc::clone(self.session.outbox());
        if outbox.is_congested() {
            outbox.drained().await;
        }
        Ok(())
    }

    /// Puts a copy into the client's own queue.
    async fn queue_retained(&mut self, last: &RetainedMessage) -> Result<(), Refusal> {
        let publish = last.message.publish();
        let now_ms = self.session.now_ms();
        let mut said =
            PublishProperties::read(&publish, (flag::EARLIER, &last.message.topic), now_ms);
        if let Some(said) = &mut said {
            said.deadline_ms = last.deadline_ms;
        }
        let to = self.session.destination(Destination::Queue(&self.queue));
        let (payload, level) = (publish.payload, ConfirmLevel::Memory);
        let mut headers = Vec::new();
        let properties = &properties_in(said.as_ref(), &mut headers);
        let outgoing = Outgoing { to, properties, payload, level, is_durable: true };
        self.session.send(outgoing).await.map(drop)
    }
}

/// Retained messages that are sent at a time.
const RETAINED_AT_ONCE: usize = 100;

/// The client says itself how many messages may be on their way: that counts for all its queues.
fn listening() -> SubscribeOptions {
    SubscribeOptions {
        credit: CREDIT_MAX,
        visibility_ms: Some(VISIBILITY_MS_MAX),
        ..SubscribeOptions::default()
    }
}
