//! The lookups of a session by name, sent to the shard that owns the name.

use crate::admin::definition::Binding;
use crate::admin::explain::Finding;
use crate::admin::route_preview::{ListRouteListeners, Trace, deciding_name};
use crate::message::destination::{Destination, Target};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::publish::Outgoing;
use courant_engine::exchange::has_wildcard;
use courant_engine::partition::ShardSet;
use courant_engine::{
    BindTo, ExchangeKind, ExchangeOptions, Header, ListedExchange, MessageId, Operation, Policy,
    Properties, QueueOptions, QueuePolicies, Refusal,
};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;
use std::sync::Arc;

/// The results of [`Session::exchange_difference`].
const EXCHANGE_OPTIONS: [&str; 4] = ["kind", "internal", "auto_delete", "alternate"];

/// The lookups of a [`Session`] in a form that works for every name in a sharded cluster. The
/// synchronous methods of the same names see only the session's home shard.
///
/// If the other shard is unavailable, the session is closed. A method that cannot return that error
/// returns false or `None`.
#[derive(Debug)]
pub struct Routed<'a>(pub(crate) &'a mut Session);

impl Session {
    /// Returns the lookups that also find the queues and exchanges of other shards.
    pub fn routed(&mut self) -> Routed<'_> {
        Routed(self)
    }

    /// Like [`Self::exchange_kind`], for any exchange and destination.
    pub(crate) async fn kind_for_binding(
        &mut self,
        exchange: &str,
        to: BindTo<'_>,
    ) -> Result<Option<ExchangeKind>, Refusal> {
        self.router.call(FindSourceKind { exchange, to }).await?
    }

    /// Returns true if a name that the session may configure is an exchange, but not a topic.
    pub(crate) async fn is_other_than_topic(&mut self, name: &str) -> Result<bool, Refusal> {
        let topic = ExchangeOptions::of(ExchangeKind::Fanout);
        let option = self.router.call(CompareExchange { name, options: topic }).await?;
        Ok(matches!(option.as_deref(), Some("kind" | "internal")))
    }

    /// Like [`Self::exchange`], and also counts the bindings on the exchange's listeners.
    async fn exchange_everywhere(&mut self, name: &str) -> Result<ListedExchange, Refusal> {
        let owner = self.owner(name);
        let mut exchange = self.router.call_on(owner, ShowExchange { name }).await??;
        let listeners =
            self.router.call(ListRouteListeners { to: Destination::Exchange(name, b"") }).await?;
        for shard in listeners.without(owner).iter() {
            match self.router.call_on(shard, ShowExchange { name }).await? {
                Ok(copy) => exchange.bindings += copy.bindings,
                Err(Refusal::NoSuchExchange) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(exchange)
    }
}

impl Routed<'_> {
    /// See [`Session::has_exchange`].
    pub async fn has_exchange(self, name: &str) -> bool {
        self.0.router.call(HasExchange { name }).await.unwrap_or(false)
    }

    /// See [`Session::is_missing`].
    pub async fn is_missing(self, what: Destination<'_>, operation: Operation) -> bool {
        self.0.router.call(IsMissing { what, operation }).await.unwrap_or(false)
    }

    /// See [`Session::exchange`]. The result counts the bindings on all shards.
    pub async fn exchange(self, name: &str) -> Result<ListedExchange, Refusal> {
        if self.0.router.has_links() {
            return Box::pin(self.0.exchange_everywhere(name)).await;
        }
        self.0.exchange(name)
    }

    /// See [`Session::queue_difference`].
    pub async fn queue_difference(
        self,
        name: &str,
        options: &QueueOptions,
    ) -> Option<&'static str> {
        self.difference(name, &(*options).into()).await
    }

    pub(crate) async fn difference(
        self,
        name: &str,
        policies: &QueuePolicies,
    ) -> Option<&'static str> {
        let setting =
            self.0.router.call(CompareQueue { name, policies: policies.clone() }).await.ok()??;
        Policy::find(&setting).map(|setting| setting.name)
    }

    /// See [`Session::exchange_difference`].
    pub async fn exchange_difference(
        self,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<&'static str> {
        let option = self.0.router.call(CompareExchange { name, options }).await.ok()??;
        EXCHANGE_OPTIONS.into_iter().find(|known| *known == option)
    }

    /// See [`Session::exchange_kind`].
    pub async fn exchange_kind(self, exchange: &str, to: BindTo<'_>) -> Option<ExchangeKind> {
        let kind = self.0.kind_for_binding(exchange, to).await;
        if let Err(refusal) = kind {
            self.0.local().outbox.close(refusal);
            self.0.local().outbox.flush();
        }
        kind.ok()?
    }

    /// See [`Session::binding_labels`].
    pub async fn binding_labels(self, binding: Binding<'_, '_>) -> Option<Vec<Arc<[u8]>>> {
        self.0.labels_on_owner(binding).await.ok()?
    }

    /// See [`Session::is_topic_pattern`].
    pub async fn is_topic_pattern(self, topic: &str) -> bool {
        has_wildcard(topic.as_bytes()) && !self.has_exchange(topic).await
    }

    /// See [`Session::allow_hearing`].
    pub async fn allow_hearing(self, exchange: &str, key: &[u8]) -> Result<(), Refusal> {
        self.0.router.call(AllowHearing { exchange, key: Bytes::new(key) }).await?
    }

    /// See [`Session::may_publish`]. Every shard knows the permissions, so this asks no other.
    #[expect(clippy::unused_async, reason = "all lookups are called alike")]
    pub async fn may_publish(self, to: Destination<'_>) -> Result<(), Refusal> {
        self.0.may_publish(to)
    }

    /// See [`Session::used_up`]. This checks the quotas of the shard that owns `name`.
    pub async fn used_up(self, name: &str) -> Option<String> {
        self.0.router.call_on(self.0.owner(name), FindUsedQuota).await.ok()?
    }

    /// See [`Session::namespace_metadata`]. A node's home asks the leader.
    #[doc(hidden)]
    pub async fn namespace_metadata(self) -> Option<String> {
        self.0.router.call(ReadNamespaceMetadata).await.ok()?
    }

    /// See [`Session::trace`]. The result has the part of the destination's shard first.
    pub async fn trace(
        self,
        to: Destination<'_>,
        headers: &[Header<'_>],
    ) -> Result<Trace, Refusal> {
        if self.0.router.has_links() {
            return Box::pin(self.0.trace_everywhere(to, headers)).await;
        }
        self.0.trace(to, headers)
    }

    /// Returns true if a queue or a live subscriber on any shard would receive a topic's messages.
    /// If none would, and the topic is not declared, it fails as a publish does.
    #[doc(hidden)]
    pub async fn has_subscribers(self, topic: &str) -> Result<bool, Refusal> {
        if !self.0.router.has_links() {
            return has_subscribers(self.0.local_mut(), topic);
        }
        let mut of_owner = None;
        for shard in self.0.shards_on_route(Destination::Topic(topic), ShardSet::NONE).await? {
            match self.0.router.call_on(shard, HasSubscribers { topic }).await? {
                Ok(true) => return Ok(true),
                other => of_owner = of_owner.or(Some(other)),
            }
        }
        of_owner.unwrap_or(Ok(false))
    }

    /// See [`Session::explain_publishing`].
    pub async fn explain_publishing(self, to: Destination<'_>) -> Result<Vec<Finding>, Refusal> {
        if self.0.router.has_links() {
            return Box::pin(self.0.explain_publishing_everywhere(to)).await;
        }
        self.0.explain_publishing(to)
    }

    /// Like [`Self::has_exchange`], but looks only on the shard of `other`, so that it needs no
    /// further one.
    #[doc(hidden)]
    pub async fn has_exchange_on_shard_of(self, name: &str, other: &str) -> bool {
        self.0.owner(name) == self.0.owner(other) && self.has_exchange(name).await
    }

    /// Returns the original of each message of a transaction if all are duplicates, once those
    /// are committed. `source` is the queue of [`Session::commit_in`].
    #[doc(hidden)]
    pub async fn committed_originals(
        self,
        batch: &[Outgoing<'_>],
        source: Option<&str>,
    ) -> Result<Option<Vec<(MessageId, u32)>>, Refusal> {
        let Self(session) = self;
        // Without a source, the commit below would not run on the shard of the messages.
        if batch.is_empty() || source.is_none() && session.is_sharded() {
            return Ok(None);
        }
        let mut found = Vec::with_capacity(batch.len());
        for message in batch {
            let Some(original) = session.routed().original_of(message).await else {
                return Ok(None);
            };
            found.push(original);
        }
        // The earlier attempt may still be on its way to the disk. This empty commit follows it.
        let synced = match source {
            Some(queue) => session.commit_in(&[], queue, &[]).await,
            None => session.commit(&[], &[]).await,
        };
        synced.map(|()| Some(found)).map_err(|error| error.refusal)
    }

    /// See [`Session::original_of`]. This asks only the first shard of the message.
    pub async fn original_of(self, message: &Outgoing<'_>) -> Option<(MessageId, u32)> {
        let shard = self.0.router.way_of(message).await.ok()?.first;
        if shard == self.0.here() {
            return self.0.original_of(message);
        }
        let to = self.0.local().known.get(message.to.0 as usize)?.publish();
        let (to, key) = (Target::from(to), Bytes::new(message.properties.dedup_key?));
        let (to, headers) = (to.publish(b""), message.properties.headers.to_vec());
        self.0.router.call_on(shard, FindOriginal { to, key, headers }).await.ok()?
    }
}

fn has_subscribers(session: &mut ShardSession, topic: &str) -> Result<bool, Refusal> {
    let to = session.destination(Destination::Topic(topic));
    session.local_route(&Outgoing::empty(to)).map(|route| route.is_some())
}

#[derive(Serialize, Deserialize)]
pub(crate) struct HasSubscribers<'a> {
    topic: &'a str,
}

impl Call for HasSubscribers<'_> {
    const NAME: &'static str = "look_up_has_subscribers";
    type Reply = Result<bool, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        has_subscribers(session, self.topic)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct HasExchange<'a> {
    name: &'a str,
}

impl Call for HasExchange<'_> {
    const NAME: &'static str = "look_up_has_exchange";
    type Reply = bool;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.has_exchange(self.name)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IsMissing<'a> {
    #[serde(borrow)]
    what: Destination<'a>,
    operation: Operation,
}

impl Call for IsMissing<'_> {
    const NAME: &'static str = "look_up_is_missing";
    type Reply = bool;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(deciding_name(self.what))
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.is_missing(self.what, self.operation)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ShowExchange<'a> {
    name: &'a str,
}

impl Call for ShowExchange<'_> {
    const NAME: &'static str = "look_up_exchange";
    type Reply = Result<ListedExchange, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.exchange(self.name)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CompareQueue<'a> {
    name: &'a str,
    policies: QueuePolicies,
}

impl Call for CompareQueue<'_> {
    const NAME: &'static str = "look_up_queue_difference";
    type Reply = Option<String>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.difference(self.name, &self.policies).map(str::to_owned)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CompareExchange<'a> {
    name: &'a str,
    #[serde(borrow)]
    options: ExchangeOptions<'a>,
}

impl Call for CompareExchange<'_> {
    const NAME: &'static str = "look_up_exchange_difference";
    type Reply = Option<String>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.exchange_difference(self.name, self.options).map(str::to_owned)
    }
}

/// Returns the type of a binding's source. It runs on the destination's shard, because only that
/// one knows whether a queue is the session's own.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindSourceKind<'a> {
    exchange: &'a str,
    #[serde(borrow)]
    to: BindTo<'a>,
}

impl Call for FindSourceKind<'_> {
    const NAME: &'static str = "look_up_source_kind";
    type Reply = Result<Option<ExchangeKind>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.to.name())
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.source_kind(self.exchange, self.to).await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AllowHearing<'a> {
    exchange: &'a str,
    #[serde(borrow)]
    key: &'a Bytes,
}

impl Call for AllowHearing<'_> {
    const NAME: &'static str = "look_up_hearing";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.exchange)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.allow_hearing(self.exchange, &self.key[..])
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadNamespaceMetadata;

impl Call for ReadNamespaceMetadata {
    const NAME: &'static str = "look_up_namespace_metadata";
    type Reply = Option<String>;

    fn place(&self) -> Place<'_> {
        Place::Connection
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.namespace_metadata()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindUsedQuota;

impl Call for FindUsedQuota {
    const NAME: &'static str = "look_up_used_quota";
    type Reply = Option<String>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.used_up()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindOriginal<'a> {
    #[serde(borrow)]
    to: Destination<'a>,
    #[serde(borrow)]
    key: &'a Bytes,
    #[serde(borrow)]
    headers: Vec<Header<'a>>,
}

impl Call for FindOriginal<'_> {
    const NAME: &'static str = "look_up_original";
    type Reply = Option<(MessageId, u32)>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { to, key, headers } = self;
        let dedup_key = Some(&key[..]);
        let properties = &Properties { headers: &headers, dedup_key, ..Properties::NONE };
        let to = session.destination(to);
        session.original_of(&Outgoing { properties, ..Outgoing::empty(to) })
    }
}
