//! The parts of a connection that differ in a cluster with several shards.
//!
//! All MQTT state is on shard 0, which counts as the local one, also for a node's home. Topics,
//! and the queues behind `$queue/`, can belong to any shard.

use std::ops::Bound;

use courant::cluster::ShardSet;
use courant::{DestinationId, Outgoing, Refusal, Session};
use courant_wire::mqtt::Publish;
use courant_wire::mqtt::request::SHARE;

use super::handler::Handler;
use super::message::{PublishProperties, outgoing};
use super::publish::Attempt;
use super::subscribe::uses_queue;
use super::topic::{QUEUE, Wanted};
use crate::net::protocol::Wait;
use courant::convert::properties::properties_of;

const STATE_SHARD: u16 = 0;

/// Sends a message to the other shards that it goes to, and waits until they have accepted it. They
/// skip a message whose `key` they have seen, unless that is empty. Returns true if any routed it.
pub(super) async fn publish_elsewhere(
    session: &mut Session,
    (to, publish): (DestinationId, &Publish<'_>),
    key: &[u8],
) -> Result<bool, Refusal> {
    let (described, mut headers) = (PublishProperties::read(publish), Vec::new());
    let properties = &properties_of(described.as_ref(), &mut headers, session.now());
    let message = Outgoing { properties, ..outgoing(to, publish) };
    match session.publish_elsewhere(message, key).await {
        // The local publish reports a denial.
        Err(Refusal::NoSuchTopic | Refusal::NoSuchExchange | Refusal::NotAllowed) => Ok(false),
        published => published,
    }
}

impl Handler {
    /// Returns true if the session keeps a copy of a message until its PUBREL.
    #[inline]
    pub(super) fn keeps_copy(&self, publish: &Publish<'_>) -> bool {
        publish.qos == 2 && self.state.is_persistent()
    }

    /// Publishes a message on the other shards first, and on this one last.
    ///
    /// A retained message needs this order because it is delivered and retained under one lock,
    /// which must not wait for the network. A `QoS` 2 message needs it because it is not published
    /// again once the session has its copy.
    pub(super) async fn publish_local_last(
        &mut self,
        publish: Publish<'_>,
        topic: &str,
    ) -> Attempt {
        let to = self.destination(topic, publish.qos);
        let forwarded = match self.forwarded.take() {
            Some(is_routed) => Ok(is_routed),
            None => self.forward(to, &publish, topic).await,
        };
        match forwarded {
            Ok(is_routed) => {
                self.session.publish_locally(true);
                let published = self.publish_one(publish, topic, is_routed).await;
                self.session.publish_locally(false);
                if let Err(wait) = published? {
                    self.forwarded = Some(is_routed);
                    return Ok(Err(wait));
                }
                // The ack of a job may follow, and be committed on another shard.
                if !self.delivering_shards().without(STATE_SHARD).is_empty() {
                    self.session.sync_settles().await?;
                }
            }
            // The client will send the message again, which needs the same key.
            Err(refusal) if refusal.is_shutdown() || self.session.outbox().is_closed() => {
                return Err(refusal.into());
            }
            Err(refusal) if self.session.publish_mode().waits_after(refusal) => {
                return Ok(Err(Wait::Pause));
            }
            Err(refusal) => self.answer_one(&publish, to, Err(refusal), None)?,
        }
        // No PUBREL follows an error.
        if self.keeps_copy(&publish)
            && !self.unreleased.contains_key(&publish.id)
            && let Some(record) = self.state.take_forwarding(publish.id)
        {
            self.state.note_released(&mut self.session, &[record]).await?;
        }
        Ok(Ok(()))
    }

    /// Runs [`publish_elsewhere`]. A `QoS` 2 message of a persistent session gets a key that stays
    /// the same if the client sends it again.
    async fn forward(
        &mut self,
        to: DestinationId,
        publish: &Publish<'_>,
        topic: &str,
    ) -> Result<bool, Refusal> {
        if !self.keeps_copy(publish) {
            return publish_elsewhere(&mut self.session, (to, publish), b"").await;
        }
        let shards = self.session.shards_for(to).await?;
        if shards.without(STATE_SHARD).is_empty() {
            return Ok(false);
        }
        let message = (topic, publish.payload);
        let key = self.state.forwarding_key(&mut self.session, publish.id, message).await?;
        publish_elsewhere(&mut self.session, (to, publish), &key).await
    }

    /// Starts a stored subscription, unless its queue's shard has no leader. Waiting for that shard
    /// would also stop the client's other subscriptions.
    pub(super) async fn resubscribe(&mut self, text: &str, wanted: Wanted) -> Result<(), Refusal> {
        let shard = text.strip_prefix(QUEUE).map_or(STATE_SHARD, |it| self.session.owner(it));
        let lacks_leader = shard != STATE_SHARD && !self.session.has_leader(shard);
        if lacks_leader { Err(Refusal::NoLeader) } else { self.want(text, wanted).await }
    }

    /// Fails if a new subscription would leave a shard without a part of the Receive Maximum.
    pub(super) fn check_window(&self, text: &str, wanted: Wanted) -> Result<(), Refusal> {
        let shard = match text.strip_prefix(QUEUE) {
            Some(queue) => self.session.owner(queue),
            None if text.starts_with(SHARE) || uses_queue(text, wanted) => STATE_SHARD,
            None => return Ok(()),
        };
        let fits = self.delivering_shards().with(shard).len() <= self.deliveries.lock().window();
        if fits { Ok(()) } else { Err(Refusal::CrossShard) }
    }

    /// Divides the Receive Maximum among the shards, because each applies the prefetch by itself.
    pub(super) fn divide_window(&mut self) {
        let count = if self.door.is_sharded() { self.delivering_shards().len() } else { 0 };
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let before = std::mem::replace(&mut self.deliveries.lock().shards, count);
        if before != count {
            self.settle();
        }
    }

    /// Returns the shards from whose queues this client consumes.
    fn delivering_shards(&self) -> ShardSet {
        let with_prefix = |prefix: &'static str| {
            let from =
                self.subscriptions.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            from.map_while(move |(text, _)| text.strip_prefix(prefix))
        };
        let has_local = self.has_queue || with_prefix(SHARE).next().is_some();
        let local = if has_local { ShardSet::of(STATE_SHARD) } else { ShardSet::NONE };
        with_prefix(QUEUE).fold(local, |all, queue| all.with(self.session.owner(queue)))
    }
}
