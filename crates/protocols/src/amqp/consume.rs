//! Consumers, `basic.get`, prefetch and `basic.recover`.

use super::channel::Channel;
use super::delivery::{Recipient, write_content};
use super::problem::{Problem, code, queue_problem};
use super::publish::REPLY_TO;
use crate::consumer::Verdicts;
use crate::subscriptions::Subscription;
use courant::limits::{CREDIT_MAX, VISIBILITY_MS_MAX};
use courant::persistent::short_key;
use courant::{
    Handle, QueueOptions, QueueType, REPLY_ADDRESS_PREFIX, Refusal, Selector, Settling,
    SubscribeOptions, Subscribed, Verdict,
};
use courant_wire::amqp::method::{self, Consume, id};
use courant_wire::amqp::{Field, Table};
use courant_wire::text::DestinationKind;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// The prefix that marks the subscriptions to quorum queues for the outlet. Others have none.
const QUORUM: &[u8] = b"quorum";
/// The most attempts to find a reply address on a suitable shard.
const ADDRESS_TRIES_MAX: usize = 256;
/// The most bytes of a consumer's arguments that are kept for the management API, as JSON.
const LISTED_BYTES_MAX: usize = 4096;

/// Returns the arguments that the management API shows for a consumer.
fn listed_arguments(table: Table<'_>) -> Option<Arc<str>> {
    let object = Some(super::arguments::object(table)).filter(|it| !it.is_empty())?;
    serde_json::to_string(&object).ok().filter(|it| it.len() <= LISTED_BYTES_MAX).map(Arc::from)
}

impl Channel {
    /// Resolves a queue name. An empty name refers to the most recently declared queue.
    pub(super) fn queue_named(&self, name: &str) -> Result<String, Problem> {
        match name {
            "" if self.last_queue.is_empty() => {
                Err(Problem::channel(code::NOT_FOUND, "no previously declared queue"))
            }
            "" => Ok(self.last_queue.clone()),
            name => Ok(name.to_owned()),
        }
    }

    pub(super) async fn consume(&mut self, consume: &Consume<'_>) -> Result<(), Problem> {
        self.consumer.forget_ended(&mut self.session);
        let [_no_local, no_ack, is_exclusive, no_wait] =
            [0, 1, 2, 3].map(|n| consume.bits.is_set(n));
        let queue = match consume.queue {
            REPLY_TO => self.reply_queue(no_ack).await?,
            name => self.queue_named(name)?,
        };
        let tag = match consume.tag {
            "" => format!("amq.ctag-{}", self.consumer.unused_id()),
            tag => tag.to_owned(),
        };
        self.consumer.check_unused(tag.as_bytes()).map_err(|_| {
            let text = format!("attempt to reuse consumer tag '{tag}'");
            Problem::connection(code::NOT_ALLOWED, text)
        })?;
        let priority = priority(consume.arguments)?;
        if !no_ack {
            self.line.mark_worker();
        }
        let (timeout_ms, is_quorum, _) = self.rules_of(&queue).await;
        let credit = if no_ack || self.prefetch == 0 { CREDIT_MAX } else { self.prefetch.into() };
        let settling = if no_ack { Settling::Auto } else { Settling::Manual };
        let visibility_ms = Some(visibility(consume.arguments, timeout_ms));
        let options = SubscribeOptions { credit, credit_bytes: None, settling, visibility_ms };
        let mut subscription = Subscription::new(
            (DestinationKind::Queue, &queue),
            tag.as_bytes(),
            if is_quorum { QUORUM } else { b"" },
        );
        subscription.arguments = listed_arguments(consume.arguments);
        // The reply follows the pending confirms, and no delivery may overtake it.
        self.session.published().await.map_err(|refusal| queue_problem(refusal, &queue))?;
        let to = Subscribed::Queue(&queue);
        let begun = self
            .consumer
            .subscribe(&mut self.session, Arc::new(subscription), to, (options, priority))
            .await;
        let begun = match begun {
            // RabbitMQ ignores the flag on a quorum queue.
            Ok(()) if is_exclusive && !is_quorum => {
                self.consumer.become_exclusive(&mut self.session, tag.as_bytes()).await
            }
            begun => begun,
        };
        if let Err(refusal) = begun {
            let _ = self.consumer.unsubscribe(&mut self.session, tag.as_bytes());
            return Err(match refusal {
                Refusal::QueueInUse => {
                    let text = format!("queue '{queue}' in exclusive use");
                    Problem::channel(code::ACCESS_REFUSED, text)
                }
                refusal => queue_problem(refusal, &queue),
            });
        }
        if consume.queue == REPLY_TO {
            self.reply_consumer = Some((queue, tag.clone()));
        }
        if !no_wait {
            let mut reply = Vec::new();
            method::write(&mut reply, self.number, id::CONSUME_OK, |it| it.short(tag.as_bytes()));
            self.session.outbox().reply(&reply, None);
        }
        // A length limit or a TTL of 0 spares a message only if a consumer is waiting, so the
        // consumer must be waiting before its client sees the reply.
        self.session.begin_deliveries();
        self.session.outbox().flush();
        Ok(())
    }

    /// Returns the channel's direct reply-to address, whose queue is created on first use.
    async fn reply_queue(&mut self, no_ack: bool) -> Result<String, Problem> {
        if !no_ack {
            return Err(Problem::precondition("reply consumer cannot acknowledge"));
        }
        if self.reply_consumer.is_some() {
            return Err(Problem::precondition("reply consumer already set"));
        }
        let options = QueueOptions {
            durable: false,
            exclusive: true,
            auto_delete: true,
            ..QueueOptions::default()
        };
        let mut addresses = std::iter::repeat_with(new_reply_address).take(ADDRESS_TRIES_MAX);
        let address =
            addresses.find(|it| self.session.suits_new_queue(it)).unwrap_or_else(new_reply_address);
        let declared = self.session.declare_queue(&address, options).await;
        declared.map_err(|refusal| Problem::about(refusal, REPLY_TO))
    }

    /// Returns a queue's consumer timeout, whether it is a quorum queue, and whether it has a
    /// single active consumer.
    async fn rules_of(&mut self, queue: &str) -> (u64, bool, bool) {
        let found = self.session.routed().probe_queue(queue).await;
        let settings = found.map_or_default(|(_, it)| it);
        (
            settings.consumer_timeout_ms.unwrap_or(VISIBILITY_MS_MAX),
            settings.queue_type == QueueType::Quorum,
            settings.single_active,
        )
    }

    pub(super) async fn cancel(&mut self, tag: &str, no_wait: bool) {
        self.consumer.forget_ended(&mut self.session);
        self.reply_consumer.take_if(|(_, own)| own == tag);
        // Canceling an unknown consumer is not an error.
        let _ = self.consumer.unsubscribe(&mut self.session, tag.as_bytes());
        self.session.commit_deletions().await;
        self.respond(id::CANCEL_OK, no_wait, |it| it.short(tag.as_bytes()));
    }

    pub(super) async fn get(&mut self, queue: &str, no_ack: bool) -> Result<(), Problem> {
        let queue = self.queue_named(queue)?;
        let settling = if no_ack { Settling::Auto } else { Settling::Manual };
        if !no_ack {
            self.line.mark_worker();
        }
        let (timeout_ms, is_quorum, is_single_active) = self.rules_of(&queue).await;
        if is_quorum && is_single_active {
            let text = format!(
                "basic.get is not supported by quorum queue '{queue}', which has a single \
                 active consumer. Use basic.consume"
            );
            return Err(Problem::channel(code::RESOURCE_LOCKED, text));
        }
        let claimed = match self.session.claim(&queue, settling, Some(timeout_ms)).await {
            Ok(claimed) => claimed,
            Err(Refusal::NothingWaiting) => {
                self.respond(id::GET_EMPTY, false, |it| it.short(b""));
                return Ok(());
            }
            Err(refusal) => return Err(queue_problem(refusal, &queue)),
        };
        let left = self.session.routed().probe_queue(&queue).await.map_or(0, |(it, _)| it.ready);
        let Some(message) = claimed.message() else { return Ok(()) };
        let left = u32::try_from(left).unwrap_or(u32::MAX);
        let is_again = message.attempt > 1 || message.is_suspect;
        let out = &mut self.replies;
        // The outlet fills in the delivery tag when it writes the reply.
        method::write(out, self.number, id::GET_OK, |arguments| {
            let arguments = arguments.u64(0).u8(is_again.into());
            arguments.short(message.exchange).short(short_key(message.key)).u32(left)
        });
        let to = Recipient { channel: self.number, frame_max: self.frame_max, is_quorum };
        write_content(out, to, &message, &mut Vec::new());
        let handle = Handle { seq: message.id.seq, lease: message.lease };
        self.unsettled.fetch((!no_ack).then_some(handle));
        self.reply();
        Ok(())
    }

    pub(super) fn qos(&mut self, size: u32, count: u16, is_global: bool) -> Result<(), Problem> {
        if size > 0 {
            let text = "prefetch_size!=0 is not supported. Use prefetch_count instead";
            return Err(Problem::connection(code::NOT_IMPLEMENTED, text));
        }
        self.respond(id::QOS_OK, false, |it| it);
        // As in RabbitMQ, a limit for each consumer replaces the limit of the channel.
        let before = self.shared_prefetch.take();
        let had_limit = before.is_some();
        if !is_global {
            self.prefetch = count;
        } else if count > 0 {
            let gets = before.map_or_else(|| self.unsettled.open_gets(), |(_, gets)| gets);
            self.shared_prefetch = Some((count, gets));
        }
        if had_limit || is_global {
            self.apply_shared_prefetch();
        }
        Ok(())
    }

    /// Requeues all unacked deliveries of the channel.
    pub(super) fn recover(&mut self, requeue: bool, is_async: bool) -> Result<(), Problem> {
        if !requeue {
            let text = "basic.recover with requeue=false is not supported. Set requeue=true";
            return Err(Problem::connection(code::NOT_IMPLEMENTED, text));
        }
        let mut verdicts = Verdicts::default();
        // This is not part of a transaction, and the redeliveries follow the reply.
        self.unsettled
            .take(0, true, |_, handle| verdicts.all.push((Selector::One(handle), Verdict::Nack)));
        self.respond(id::RECOVER_OK, is_async, |it| it);
        self.settle(&mut verdicts);
        Ok(())
    }
}

/// Returns a random address. Knowing it is the permission to reply, so it must not be guessable.
fn new_reply_address() -> String {
    let [high, low] = [0, 1].map(|it| RandomState::new().hash_one(it));
    format!("{REPLY_ADDRESS_PREFIX}{high:016x}{low:016x}")
}

fn priority(arguments: Table<'_>) -> Result<i32, Problem> {
    let Some(value) = arguments.get("x-priority") else { return Ok(0) };
    let priority =
        value.whole().ok_or_else(|| Problem::precondition("x-priority must be an integer"))?;
    Ok(i32::try_from(priority).unwrap_or(if priority < 0 { i32::MIN } else { i32::MAX }))
}

/// Returns how long a consumer may leave a message unacked. Its own argument overrides the queue's.
fn visibility(arguments: Table<'_>, queue_ms: u64) -> u64 {
    let own = arguments.get("x-consumer-timeout").as_ref().and_then(Field::whole);
    let own = own.and_then(|ms| u64::try_from(ms).ok());
    own.unwrap_or(queue_ms).clamp(courant::limits::VISIBILITY_MS_MIN, VISIBILITY_MS_MAX)
}
