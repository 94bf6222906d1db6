//! Subscriptions: live ones for quality 0, all others by the client's own queue, and shared ones by
//! the queue of their group.

use super::deliveries::OWN;
use super::handler::Handler;
use super::outlet::LivePublishes;
use super::problem::reason_of;
use super::sys;
use super::topic::{QUEUE, Wanted, matches, pattern};
use courant::limits::{CREDIT_MAX, VISIBILITY_MS_MAX};
use courant::persistent::{is_internal, session_settings};
use courant::{
    ALL_TOPICS, BindTo, QueueOptions, QueuePolicies, Refusal, SubscribeOptions, Subscribed, Tag,
    Topology,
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
pub(super) enum Way {
    /// By the client's own queue.
    Queue,
    /// Straight from the publisher.
    Live(Tag),
    /// By the queue of a group, or any other.
    Shared(Tag),
}

impl Handler {
    pub(super) async fn subscribe(&mut self, subscribe: &Subscribe<'_>) -> Result<(), Refusal> {
        let number = subscribe.properties.number(id::SUBSCRIPTION_ID).unwrap_or(0);
        let (mut reasons, mut early) = (Vec::new(), Vec::new());
        for filter in subscribe.filters() {
            let Filter { text, qos, no_local, as_published, retain_handling } = filter;
            let wanted = Wanted { qos, no_local, as_published, id: number };
            let is_new = !self.subscriptions.contains_key(text);
            reasons.push(match self.add_subscription(text, wanted).await {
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
        if self.state.is_persistent() {
            self.session.published().await?;
        }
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
                Some(way) => {
                    self.want_no_more(filter, way).await?;
                    self.state.unsubscribe(&mut self.session, filter).await?;
                    reason::SUCCESS
                }
                None => reason::NO_SUBSCRIPTION,
            });
        }
        if self.state.is_persistent() {
            self.session.sync_settles().await?;
        }
        let what = (PacketKind::UnsubAck, wanted.id);
        reply::answers(&mut self.replies, self.agreed.version, what, &reasons);
        self.reply();
        Ok(())
    }

    /// Starts or changes a subscription and stores it. A new one that cannot be stored is undone.
    async fn add_subscription(&mut self, text: &str, wanted: Wanted) -> Result<(), Refusal> {
        let is_new = !self.subscriptions.contains_key(text);
        self.want(text, wanted).await.inspect_err(|refusal| self.report_denial(*refusal))?;
        let stored = self.state.subscribe(&mut self.session, text, wanted).await;
        if stored.is_err()
            && is_new
            && let Some(way) = self.subscriptions.remove(text)
        {
            self.want_no_more(text, way).await?;
        }
        stored
    }

    fn report_denial(&self, refusal: Refusal) {
        if refusal == Refusal::NotAllowed {
            self.session.reporter().denial();
        }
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
        let way = match (before, group) {
            (Some(Way::Shared(tag)), _) => Way::Shared(tag),
            (_, Some(group)) => Way::Shared(self.share((group, &key)).await?),
            (_, None) if filter.starts_with(QUEUE) => {
                let (queue, tag) = (filter.strip_prefix(QUEUE).unwrap_or_default(), self.new_tag());
                if is_internal(queue) {
                    self.session.reporter().denied(courant::Operation::Consume, queue);
                    return Err(Refusal::ReservedName);
                }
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
                if before != Some(Way::Queue) {
                    let (exchange, to) = (ALL_TOPICS, BindTo::Queue(self.state.queue()));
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
        if let Some(before) = before.filter(|before| *before != way) {
            self.want_no_more(text, before).await?;
        }
        self.subscriptions.insert(text.into(), way);
        Ok(())
    }

    /// Begins a live subscription.
    async fn listen(
        &mut self,
        (exchange, key): (&str, &[u8]),
        (filter, wanted): (&str, Wanted),
    ) -> Result<Tag, Refusal> {
        let tag = self.new_tag();
        let format = Arc::new(LivePublishes::new(
            self.agreed,
            (filter, wanted),
            self.session.reporter().clone(),
        ));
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
                let (exchange, to) = (ALL_TOPICS, BindTo::Queue(self.state.queue()));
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
        let policies = if self.state.is_persistent() {
            session_settings(self.expiry_s)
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
        if !self.state.is_persistent() {
            let options =
                QueueOptions { durable: false, exclusive: true, ..QueueOptions::default() };
            let mut policies = QueuePolicies::from(options);
            policies.max_priority = 0;
            self.session.declare_queue_with(self.state.queue(), &policies).await?;
        }
        let to = Subscribed::Queue(self.state.queue());
        self.session.prepare_subscription(to, OWN, listening()).await?;
        if self.state.is_persistent() {
            // It goes when nobody listens to it.
            let (state, options) = (self.state.state_queue(), SubscribeOptions::default());
            let options = SubscribeOptions { credit: 0, ..options };
            self.session.prepare_subscription(Subscribed::Queue(state), STATE, options).await?;
        }
        self.has_queue = true;
        Ok(())
    }

    /// Restarts the stored subscriptions. Those that are no longer permitted are removed.
    pub(super) async fn resume(&mut self) -> Result<(), Refusal> {
        let stored: Vec<_> =
            self.state.subscriptions().map(|(it, wanted)| (it.to_owned(), wanted)).collect();
        for (filter, wanted) in stored {
            if let Err(refusal) = self.want(&filter, wanted).await {
                self.report_denial(refusal);
                let (client_id, reason) = (&*self.client_id, refusal.explain(&filter));
                tracing::warn!(client_id, filter, reason, "cannot resume a subscription");
                if refusal.retry() != courant::Retry::Later {
                    // Its binding would still fill the client's queue. If this fails too, the
                    // filters of the other subscriptions still decide what the client receives.
                    let _ = self.want_no_more(&filter, Way::Queue).await;
                    self.state.unsubscribe(&mut self.session, &filter).await?;
                }
            }
        }
        Ok(())
    }

    /// Sends how the broker is doing.
    async fn send_sys(&mut self, filter: &str) -> Result<(), Refusal> {
        for (topic, value) in sys::values(&self.door).await? {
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
}

/// The client says itself how many messages may be on their way: that counts for all its queues.
fn listening() -> SubscribeOptions {
    SubscribeOptions {
        credit: CREDIT_MAX,
        visibility_ms: Some(VISIBILITY_MS_MAX),
        ..SubscribeOptions::default()
    }
}
