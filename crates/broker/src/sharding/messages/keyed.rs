//! Publishes to other shards with a hidden deduplication key, so that the publish can be repeated
//! until this shard has recorded it. Schedules and MQTT's `QoS` 2 use this.

use crate::jobs::forward::hidden_key;
use crate::jobs::sharding::parcel::{Address, Parcel, is_unroutable};
use crate::message::confirm::ConfirmLevel;
use crate::message::envelope;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::publish::{DestinationId, Outgoing, REFUSED_PAUSE};
use crate::session::local::publish_mode::{PartialDelivery, PublishMode};
use crate::session::local::transaction::With;
use crate::session::local::way::Way;
use courant_engine::partition::ShardSet;
use courant_engine::{Header, Properties, Refusal, Route};
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher as _, RandomState};

/// The shards that have accepted a message in the attempts so far.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sent {
    pub(crate) shards: ShardSet,
    /// Whether one of them had a queue or a live subscriber for it.
    pub(crate) is_routed: bool,
    /// The error of a shard that does not know the destination.
    pub(crate) missing: Option<Refusal>,
}

/// Publishes a message on one shard unless its key has been used, and waits for the commit.
/// Returns whether it has a recipient there.
#[derive(Serialize, Deserialize)]
pub(crate) struct PublishKeyed {
    parcel: Parcel,
    accepts_partial: bool,
}

impl Call for PublishKeyed {
    const NAME: &'static str = "publish_keyed_at";
    type Reply = Result<bool, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { parcel, accepts_partial } = self;
        let mut mode = PublishMode::default();
        if accepts_partial {
            mode.partial_delivery = PartialDelivery::IfTooLargeOrFull;
        }
        session.publish_parcel(&parcel, mode).await
    }
}

/// Like [`PublishKeyed`], with all modes of the publisher.
#[derive(Serialize, Deserialize)]
pub(crate) struct PublishWithModes {
    parcel: Parcel,
    modes: u8,
}

impl Call for PublishWithModes {
    const NAME: &'static str = "publish_with_modes_at";
    type Reply = Result<bool, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.publish_parcel(&self.parcel, PublishMode::decode(self.modes).0).await
    }
}

impl Parcel {
    /// Returns the properties, the payload, and whether the message is durable.
    pub(crate) fn content<'a>(
        &'a self,
        headers: &'a mut Vec<Header<'a>>,
    ) -> Result<(Properties<'a>, &'a [u8], bool), Refusal> {
        let envelope = envelope::decode(&self.body).ok_or(Refusal::BodyUnreadable)?;
        let properties = envelope::decode_properties(envelope.properties, headers);
        Ok((properties, envelope.payload, !envelope.is_transient))
    }
}

impl Session {
    /// Publishes a message to the other shards that it goes to, and waits until they have committed
    /// it. Returns true if one of them had a queue or a live subscriber for it.
    ///
    /// Consumers do not see `key`. A shard skips a message whose key and destination it has seen
    /// within the `dedup_window` of its queues, so the call can be repeated after any error. An
    /// empty key is never a duplicate. This ignores further routing keys and additional queues.
    /// After [`Self::block_when_full`], it waits while a shard has an alarm. After
    /// [`Self::accept_partial_delivery`], a full queue is an error only if there is no other
    /// recipient, on this shard or another.
    pub async fn publish_elsewhere(
        &mut self,
        message: Outgoing<'_>,
        key: &[u8],
    ) -> Result<bool, Refusal> {
        if !self.is_sharded() {
            return Ok(false);
        }
        self.router.update_linked_stake();
        // A home repeats its calls at the next leader.
        let random = self.is_at_home().then(|| RandomState::new().hash_one(0).to_le_bytes());
        let key =
            random.as_ref().filter(|_| key.is_empty() && message.is_durable).map_or(key, |it| it);
        let (way, mut sent) = (self.router.way_of(&message).await?, Sent::default());
        let published = loop {
            match Box::pin(self.publish_beyond((message, &way), key, &mut sent)).await {
                // Waiting here keeps the message from the shards that already have it.
                Err(refusal)
                    if self.local().mode.waits_after(refusal) && !self.outbox().is_closed() =>
                {
                    tokio::time::sleep(REFUSED_PAUSE).await;
                }
                published => break published,
            }
        };
        // A home cannot tell whether shard 0 has a recipient.
        let has_recipient =
            |it: &Self| it.is_at_home() || matches!(it.local().local_route(&message), Ok(Some(_)));
        match published {
            Err(full)
                if self.local().mode.partial_delivery.tolerates(full)
                    && (sent.is_routed || has_recipient(self)) =>
            {
                self.drop_rejected(message.to, full);
            }
            published => published?,
        }
        match sent.missing {
            Some(refusal @ Refusal::NoSuchQueue) => Err(refusal),
            _ => Ok(sent.is_routed),
        }
    }

    /// Like [`Self::publish_elsewhere`], but skips the shards in `sent` and adds the others to it.
    pub(crate) async fn publish_beyond(
        &mut self,
        (message, way): (Outgoing<'_>, &Way),
        key: &[u8],
        sent: &mut Sent,
    ) -> Result<(), Refusal> {
        sent.missing = None;
        let (shards, mut rejection) = (way.shards.without(self.router.local_shard()), None);
        for shard in ShardSet(shards.0 & !sent.shards.0).iter() {
            let parcel = self.local().parcel_of(shard, &message, way, key)?;
            let modes = self.local().mode.encode(false);
            match self.router.call_on(shard, PublishWithModes { parcel, modes }).await? {
                Ok(is_routed) => {
                    sent.shards = sent.shards.with(shard);
                    sent.is_routed |= is_routed;
                }
                Err(refusal) if is_unroutable(refusal) => sent.missing = Some(refusal),
                // Callers may tolerate a full queue, so it must not hide another error.
                Err(full @ (Refusal::QueueFull | Refusal::MessageTooLargeForQueue)) => {
                    let is_final =
                        |it: &Refusal| !self.local().mode.partial_delivery.tolerates(*it);
                    rejection = rejection.filter(is_final).or(Some(full));
                }
                Err(refusal) => rejection = Some(refusal),
            }
        }
        rejection.map_or(Ok(()), Err)
    }
}

impl ShardSession {
    /// Encodes a message for another shard.
    pub(crate) fn parcel_of(
        &self,
        shard: u16,
        message: &Outgoing<'_>,
        way: &Way,
        key: &[u8],
    ) -> Result<Parcel, Refusal> {
        let known = self.known.get(message.to.0 as usize).ok_or(Refusal::NoSuchQueue)?;
        let converted = self.shard.clock.offset_to(shard).convert(message.properties);
        let content = (converted.as_ref().unwrap_or(message.properties), message.payload);
        let parcel = Parcel::new(known.publish(), content, !message.is_durable, key);
        Ok(Parcel { plan: way.plan.clone(), ..parcel })
    }

    /// Returns the destination of a message from another shard.
    pub(crate) fn destination_of(&mut self, parcel: &Parcel) -> DestinationId {
        let (to, here) = (self.destination(parcel.to.destination()), self.here());
        parcel.plan.as_ref().map_or(to, |plan| self.known.planned(to, here, plan.part(here)))
    }

    /// Returns the route of a message on this shard, or `None` if it has neither a queue nor a live
    /// subscriber here.
    pub(crate) fn local_route(&self, message: &Outgoing<'_>) -> Result<Option<Route>, Refusal> {
        let known = self.known.get(message.to.0 as usize).ok_or(Refusal::NoSuchQueue)?;
        let route = known.resolve(&self.shard.lock().engine, self.id, Some(message.properties))?;
        let names = (known.text.exchange(), known.text.key());
        if route.reach() > 0 || !self.shard.router.targets(&route, names).is_empty() {
            Ok(Some(route))
        } else if route.is_undeclared {
            Err(Refusal::NoSuchTopic)
        } else {
            Ok(None)
        }
    }

    async fn publish_parcel(
        &mut self,
        parcel: &Parcel,
        mode: PublishMode,
    ) -> Result<bool, Refusal> {
        // The destinations and modes of a twin do not affect this session.
        let mut twin = self.detached()?;
        let local = twin.local_mut();
        local.mode = PublishMode { skips_live: self.may_be_repeated(), ..mode };
        local.linked_stake = self.linked_stake;
        local.acts_for = Some(self.id);
        // A message at `QoS` 0 has no key, and may be lost but not repeated.
        if local.mode.skips_live && parcel.key.is_empty() {
            return Ok(true);
        }
        let published = local.publish_keyed(parcel).await;
        if let Some(refusal @ (Refusal::QueueFull | Refusal::NamespaceQuota)) =
            local.outbox.refusal()
        {
            self.outbox.close(refusal);
        }
        if let Some(denial) = local.reporter.last.take() {
            self.reporter.last.set(denial);
        }
        published
    }

    async fn publish_keyed(&mut self, parcel: &Parcel) -> Result<bool, Refusal> {
        let mut headers = Vec::new();
        let (properties, payload, is_durable) = parcel.content(&mut headers)?;
        let (to, level) = (self.destination_of(parcel), ConfirmLevel::Committed);
        let message = Outgoing { to, properties: &properties, payload, level, is_durable };
        let hash = self.hash_of(&parcel.to, &parcel.key);
        let (route, now_ms) = (self.local_route(&message), self.now_ms());
        let key = hash.zip(route.as_ref().ok().and_then(Option::as_ref));
        let key = key.and_then(|(it, to)| hidden_key(&self.shard.lock().engine, to, it, now_ms));
        let with = key.map_or(With::Settles(Vec::new()), With::Key);
        let published = match route {
            Ok(Some(_)) => match self.publish_with(&[message], with.clone()).await {
                Ok(()) => return self.published().await.map(|()| true),
                Err(error) => Err(error.refusal),
            },
            other => other.map(|_| false),
        };
        if hash.is_some_and(|hash| self.shard.lock().engine.first_with(hash, now_ms).is_some()) {
            // The original may not be committed yet.
            return self.sync_settles().await.map(|()| true);
        }
        let is_full =
            matches!(published, Err(Refusal::QueueFull | Refusal::MessageTooLargeForQueue));
        if !is_full || self.mode.partial_delivery == PartialDelivery::Never {
            return published;
        }
        // A transaction neither skips a full queue nor waits for one, so the key follows by itself.
        self.send(message).await?;
        let _ = self.publish_with(&[], with).await;
        self.published().await.map(|()| true)
    }

    fn hash_of(&self, to: &Address, key: &[u8]) -> Option<u128> {
        let namespace = &self.reporter.party.namespace;
        (!key.is_empty()).then(|| to.hash_key(namespace, &[&b"keyed"[..], key].concat()))
    }
}
