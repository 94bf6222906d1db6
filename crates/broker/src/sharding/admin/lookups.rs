//! The lookups of a session by name, sent to the shard that owns the name.

use crate::admin::definition::Binding;
use crate::admin::explain::Finding;
use crate::admin::route_preview::{Trace, deciding_name};
use crate::delivery::link::calls;
use crate::message::destination::{Destination, Target};
use crate::session::Session;
use crate::session::publish::Outgoing;
use courant_engine::exchange::has_wildcard;
use courant_engine::partition::ShardSet;
use courant_engine::{
    BindTo, ExchangeKind, ExchangeOptions, Header, ListedExchange, MessageId, Operation, Policy,
    Properties, QueueOptions, QueuePolicies, Refusal,
};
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

    /// Returns true if the session asks other shards about their names.
    fn asks_other_shards(&self) -> bool {
        self.is_sharded() && !self.is_link()
    }

    /// Like [`Self::exchange_kind`], for any exchange and destination.
    pub(crate) async fn kind_for_binding(
        &mut self,
        exchange: &str,
        to: BindTo<'_>,
    ) -> Result<Option<ExchangeKind>, Refusal> {
        // Only the destination's shard knows whether a queue is the session's own.
        let (BindTo::Queue(name) | BindTo::Exchange(name)) = to;
        let shard = self.owner(name);
        self.look_up_source_kind(shard, exchange, to).await?
    }

    /// Returns true if a name that the session may configure is an exchange, but not a topic.
    pub(crate) async fn is_other_than_topic(&mut self, name: &str) -> Result<bool, Refusal> {
        let topic = ExchangeOptions::of(ExchangeKind::Fanout);
        let option = self.look_up_exchange_difference(self.owner(name), name, topic).await?;
        Ok(matches!(option.as_deref(), Some("kind" | "internal")))
    }

    /// Like [`Self::exchange`], and also counts the bindings on the exchange's listeners.
    async fn exchange_everywhere(&mut self, name: &str) -> Result<ListedExchange, Refusal> {
        let owner = self.owner(name);
        let mut exchange = self.look_up_exchange(owner, name).await??;
        let listeners = self.route_listeners_at(owner, Destination::Exchange(name, b"")).await?;
        for shard in listeners.without(owner).iter() {
            match self.look_up_exchange(shard, name).await? {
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
        match self.0.other_shard(name) {
            None => self.0.has_exchange(name),
            Some(shard) => self.0.look_up_has_exchange(shard, name).await.unwrap_or(false),
        }
    }

    /// See [`Session::is_missing`].
    pub async fn is_missing(self, what: Destination<'_>, operation: Operation) -> bool {
        match self.0.other_shard(deciding_name(what)) {
            None => self.0.is_missing(what, operation),
            Some(shard) => self.0.look_up_is_missing(shard, what, operation).await.unwrap_or(false),
        }
    }

    /// See [`Session::exchange`]. The result counts the bindings on all shards.
    pub async fn exchange(self, name: &str) -> Result<ListedExchange, Refusal> {
        if self.0.asks_other_shards() {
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
        let Some(shard) = self.0.other_shard(name) else {
            return self.0.difference(name, policies);
        };
        let setting =
            self.0.look_up_queue_difference(shard, name, policies.clone()).await.ok()??;
        Policy::find(&setting).map(|setting| setting.name)
    }

    /// See [`Session::exchange_difference`].
    pub async fn exchange_difference(
        self,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<&'static str> {
        let Some(shard) = self.0.other_shard(name) else {
            return self.0.exchange_difference(name, options);
        };
        let option = self.0.look_up_exchange_difference(shard, name, options).await.ok()??;
        EXCHANGE_OPTIONS.into_iter().find(|known| *known == option)
    }

    /// See [`Session::exchange_kind`].
    pub async fn exchange_kind(self, exchange: &str, to: BindTo<'_>) -> Option<ExchangeKind> {
        let kind = self.0.kind_for_binding(exchange, to).await;
        if let Err(refusal) = kind {
            self.0.outbox.close(refusal);
            self.0.outbox.flush();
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
        match self.0.other_shard(exchange) {
            None => self.0.allow_hearing(exchange, key),
            Some(shard) => self.0.look_up_hearing(shard, exchange, Bytes::new(key)).await?,
        }
    }

    /// See [`Session::may_publish`]. Every shard knows the permissions, so this asks no other.
    #[expect(clippy::unused_async, reason = "all lookups are called alike")]
    pub async fn may_publish(self, to: Destination<'_>) -> Result<(), Refusal> {
        self.0.may_publish(to)
    }

    /// See [`Session::used_up`]. This checks the quotas of the shard that owns `name`.
    pub async fn used_up(self, name: &str) -> Option<String> {
        self.0.look_up_used_quota(self.0.owner(name)).await.ok()?
    }

    /// See [`Session::namespace_metadata`]. A node's home asks the leader.
    #[doc(hidden)]
    pub async fn namespace_metadata(self) -> Option<String> {
        self.0.look_up_namespace_metadata(self.0.local_shard()).await.ok()?
    }

    /// See [`Session::trace`]. The result has the part of the destination's shard first.
    pub async fn trace(
        self,
        to: Destination<'_>,
        headers: &[Header<'_>],
    ) -> Result<Trace, Refusal> {
        if self.0.asks_other_shards() {
            return Box::pin(self.0.trace_everywhere(to, headers)).await;
        }
        self.0.trace(to, headers)
    }

    /// Returns true if a queue or a live subscriber on any shard would receive a topic's messages.
    /// If none would, and the topic is not declared, it fails as a publish does.
    #[doc(hidden)]
    pub async fn has_subscribers(self, topic: &str) -> Result<bool, Refusal> {
        if !self.0.asks_other_shards() {
            return has_subscribers(self.0, topic);
        }
        let mut of_owner = None;
        for shard in self.0.shards_on_route(Destination::Topic(topic), ShardSet::NONE).await? {
            match self.0.look_up_has_subscribers(shard, topic).await? {
                Ok(true) => return Ok(true),
                other => of_owner = of_owner.or(Some(other)),
            }
        }
        of_owner.unwrap_or(Ok(false))
    }

    /// See [`Session::explain_publishing`].
    pub async fn explain_publishing(self, to: Destination<'_>) -> Result<Vec<Finding>, Refusal> {
        if self.0.asks_other_shards() {
            return Box::pin(self.0.explain_publishing_everywhere(to)).await;
        }
        self.0.explain_publishing(to)
    }

    /// See [`Session::original_of`]. This asks only the first shard of the message.
    pub async fn original_of(self, message: &Outgoing<'_>) -> Option<(MessageId, u32)> {
        let shard = self.0.way_of(message).await.ok()?.first;
        if shard == self.0.here() {
            return self.0.original_of(message);
        }
        let to = self.0.known.get(message.to.0 as usize)?.publish();
        let (to, key) = (Target::from(to), Bytes::new(message.properties.dedup_key?));
        let (to, headers) = (to.publish(b""), message.properties.headers.to_vec());
        self.0.look_up_original(shard, to, key, headers).await.ok()?
    }
}

fn has_subscribers(session: &mut Session, topic: &str) -> Result<bool, Refusal> {
    let to = session.destination(Destination::Topic(topic));
    session.local_route(&Outgoing::empty(to)).map(|route| route.is_some())
}

calls! {
    async fn look_up_has_subscribers(session, topic: &str) -> Result<bool, Refusal> {
        has_subscribers(session, topic)
    }

    async fn look_up_has_exchange(session, name: &str) -> bool = has_exchange;

    async fn look_up_is_missing(session, what: Destination<'_>, operation: Operation) -> bool
        = is_missing;

    async fn look_up_exchange(session, name: &str) -> Result<ListedExchange, Refusal> = exchange;

    async fn look_up_queue_difference(
        session,
        name: &str,
        policies: QueuePolicies,
    ) -> Option<String> {
        session.difference(name, &policies).map(str::to_owned)
    }

    async fn look_up_exchange_difference(
        session,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<String> {
        session.exchange_difference(name, options).map(str::to_owned)
    }

    async fn look_up_source_kind(session, exchange: &str, to: BindTo<'_>)
        -> Result<Option<ExchangeKind>, Refusal> = source_kind.await;

    async fn look_up_hearing(session, exchange: &str, key: &Bytes) -> Result<(), Refusal> {
        session.allow_hearing(exchange, &key[..])
    }

    async fn look_up_namespace_metadata(session) -> Option<String> = namespace_metadata;

    async fn look_up_used_quota(session) -> Option<String> = used_up;

    async fn look_up_original(
        session,
        to: Destination<'_>,
        key: &Bytes,
        headers: Vec<Header<'_>>,
    ) -> Option<(MessageId, u32)> {
        let dedup_key = Some(&key[..]);
        let properties = &Properties { headers: &headers, dedup_key, ..Properties::NONE };
        let to = session.destination(to);
        session.original_of(&Outgoing { properties, ..Outgoing::empty(to) })
    }
}
