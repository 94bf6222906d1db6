//! Starts subscriptions, and gets single messages.

use crate::consumer;
use crate::native::dialect::Dialect;
use crate::native::handler::Handler;
use crate::native::outlet::{Encoder, LiveFrames};
use crate::subscriptions::Subscription;
use courant::limits::OUTBOX_BYTES_MAX;
use courant::{Message, Operation, Refusal, Refused, Settling, SubscribeOptions, Subscribed};
use courant_wire::text::DestinationKind;
use std::sync::Arc;

/// A subscription that a client asks for.
pub(super) struct NewSubscription<'a> {
    pub(super) sub_id: &'a [u8],
    pub(super) kind: DestinationKind,
    pub(super) name: &'a str,
    pub(super) key: &'a [u8],
    pub(super) is_live: bool,
    /// The name of a durable subscriber.
    pub(super) subscriber: Option<&'a str>,
    pub(super) options: SubscribeOptions,
    pub(super) priority: i32,
}

pub(super) fn settling(is_auto: bool) -> Settling {
    if is_auto { Settling::Auto } else { Settling::Manual }
}

impl<D: Dialect> Handler<D> {
    /// Starts a subscription, whose deliveries follow [`Self::begin_deliveries`]. `prefix` returns
    /// its [`Subscription::prefix`], and is told whether the name is a pattern of topics.
    pub(super) async fn subscribe<E: Encoder>(
        &mut self,
        new: NewSubscription<'_>,
        prefix: impl FnOnce(bool) -> Vec<u8>,
    ) -> Result<(), Refused> {
        let NewSubscription { sub_id, kind, name, key, options, priority, .. } = new;
        let session = &mut self.session;
        self.consumer.check_unused(sub_id)?;
        self.first_use.provide(session, (kind, name), Operation::Consume).await?;
        let object = consumer::listened_to(session, (kind, name), key).await?;
        let subscription =
            Arc::new(Subscription::new((kind, name), sub_id, &prefix(object != name)));
        let to = match (kind, new.subscriber) {
            (DestinationKind::Queue, _) => Subscribed::Queue(name),
            _ if new.is_live => {
                let format = LiveFrames(E::default(), Arc::clone(&subscription));
                Subscribed::Live(name, key, Arc::new(format))
            }
            (_, Some(subscriber)) => Subscribed::Durable(name, key, subscriber),
            (_, None) => Subscribed::Topic(name, key),
        };
        match self.consumer.subscribe(session, subscription, to, (options, priority)).await {
            Ok(()) => Ok(()),
            Err(refusal) => Err(consumer::refused(session, refusal, (kind, object)).await),
        }
    }

    /// Queues the reply to a new subscription, and starts its deliveries.
    pub(super) fn begin_deliveries(&mut self) {
        self.send_replies();
        self.session.begin_deliveries();
    }

    /// Takes up to `count_max` ready messages from a queue, or fewer if they are large. `write`
    /// adds each to the replies, and is told whether it was published directly to the queue.
    /// Returns their number.
    pub(super) async fn get(
        &mut self,
        (kind, queue): (DestinationKind, &str),
        count_max: u32,
        settling: Settling,
        mut write: impl FnMut(&mut Vec<u8>, &Message<'_>, bool),
    ) -> Result<u32, Refused> {
        if kind != DestinationKind::Queue {
            return Err(Refused::new(Refusal::NotSupported, "GET applies only to queues"));
        }
        self.first_use.provide(&mut self.session, (kind, queue), Operation::Consume).await?;
        let mut count = 0;
        while count < count_max && self.replies.len() < OUTBOX_BYTES_MAX {
            match self.session.claim(queue, settling, None).await {
                Ok(claimed) => {
                    let Some(message) = claimed.message() else { continue };
                    let is_plain = message.exchange.is_empty() && message.key == queue.as_bytes();
                    write(&mut self.replies, &message, is_plain);
                    count += 1;
                }
                // The next GET reports the error.
                Err(_) if count > 0 => break,
                Err(refusal) => return Err(Refused::about(refusal, queue)),
            }
        }
        Ok(count)
    }
}
