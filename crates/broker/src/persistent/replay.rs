//! Sends the retained messages that match a new subscription.

use std::sync::Arc;
use std::time::Duration;

use courant_engine::{Properties, Refusal};
use courant_wire::mqtt::request::{is_topic, matches, swap};
use serde::{Deserialize, Serialize};

use super::{FilterOptions, MqttExtension, Persistent, Retained, RetainedMessage};
use crate::delivery::outlet::{LiveFormat, LiveMessage, Tag};
use crate::memory::SMALL_BYTES_MAX;
use crate::message::confirm::ConfirmLevel;
use crate::message::destination::Destination;
use crate::session::Session;
use crate::session::publish::{Backpressure, Outgoing};
use crate::session::publish_mode::OnAlarm;

/// The bytes of retained messages that are written to the outbox at a time.
const STEP_BYTES: usize = 32 << 10;
/// What a message counts in addition to its topic and payload.
const PACKET_BYTES: usize = 200;
/// The longest wait for an empty outbox before the next step.
const EMPTY_WITHIN: Duration = Duration::from_millis(500);
/// The most times that a slow subscriber is sent the values that have changed meanwhile.
const PASSES_MAX: u32 = 8;

/// The state at the moment when subscriptions began to deliver.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReplayStart {
    /// The version of the retained messages.
    version: u64,
    /// The number of live messages that the client had missed.
    dropped: u64,
}

/// A subscription that gets the retained messages.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Replay<'a> {
    pub filter: &'a str,
    pub options: FilterOptions,
    /// The client's queue, which takes the messages whose `QoS` is not 0.
    pub queue: &'a str,
    pub start: ReplayStart,
}

#[doc(hidden)]
impl Persistent {
    /// Call this after the subscriptions exist. Later values reach them like any other message.
    pub async fn replay_start(&self, session: &mut Session) -> Result<ReplayStart, Refusal> {
        if session.is_at_home() {
            return session.replay_start_at(0).await?;
        }
        let retained = self.retained().await?;
        let _frozen = retained.freeze().await;
        Ok(ReplayStart { version: retained.version(), dropped: session.live_dropped() })
    }

    /// Sends the retained messages. `format` encodes those that do not go through the queue, and
    /// finds their topic in the [`MqttExtension`]. `tag` must be unused.
    pub async fn replay(
        &self,
        session: &mut Session,
        replay: Replay<'_>,
        tag: Tag,
        format: Arc<dyn LiveFormat>,
    ) -> Result<(), Refusal> {
        if let Some(link) = session.link_of_home().cloned() {
            link.set_format(tag, Some(format));
            let done = session.replay_at(0, replay, tag).await;
            link.set_format(tag, None);
            return done?;
        }
        let (retained, mut start, mut newer_than) = (self.retained().await?, replay.start, 0);
        for _ in 0..PASSES_MAX {
            let pass =
                Pass { retained, replay: Replay { start, ..replay }, newer_than, format: &*format };
            pass.run(session).await?;
            // A client that was slow has missed changes of the topics that it already had.
            if session.live_dropped() <= start.dropped {
                break;
            }
            newer_than = start.version;
            start = self.replay_start(session).await?;
        }
        Ok(())
    }
}

/// Sends the matching messages that are newer than one version, up to that of the start.
struct Pass<'a> {
    retained: &'a Retained,
    replay: Replay<'a>,
    newer_than: u64,
    format: &'a dyn LiveFormat,
}

impl Pass<'_> {
    async fn run(&self, session: &mut Session) -> Result<(), Refusal> {
        let (retained, filter) = (self.retained, self.replay.filter);
        // `a/#` also matches `a`.
        let prefix =
            filter.split_once(['+', '#']).map(|(it, _)| it.strip_suffix('/').unwrap_or(it));
        let mut topics = prefix.map_or_else(|| vec![filter.into()], |it| retained.topics(it, None));
        while !topics.is_empty() {
            let last = topics.last().cloned();
            topics.retain(|topic| matches(filter, topic) && is_topic(topic));
            let mut left = &topics[..];
            while !left.is_empty() {
                self.step(session, &mut left).await?;
                await_reader(session).await?;
            }
            let Some(prefix) = prefix else { break };
            topics = retained.topics(prefix, last.as_deref());
            // There may be very many, and other clients need the thread too.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Sends the first of the topics, and removes them from the list.
    async fn step(&self, session: &mut Session, left: &mut &[Arc<str>]) -> Result<(), Refusal> {
        let first = left.first().and_then(|it| self.retained.get(it, session.now_ms()));
        let reserved = first.map_or(0, |it| it.payload().len()).max(SMALL_BYTES_MAX);
        let memory = session.outbox.reserve(reserved).await?;
        let frozen = self.retained.freeze().await;
        let (now_ms, mut bytes, mut is_blocked) = (session.now_ms(), 0, false);
        let (mut out, mut key) = (Vec::new(), Vec::new());
        let user = session.shard.lock().engine.principal_of(session.id);
        let checked = user.filter(|_| session.outbox.on_permissions.get().is_some());
        while let Some((topic, rest)) = left.split_first().filter(|_| bytes < STEP_BYTES) {
            let is_permitted = checked.as_ref().is_none_or(|(user, _, namespace)| {
                swap(topic.as_bytes(), &mut key);
                user.may_receive(namespace, &String::from_utf8_lossy(&key))
            });
            let versions = self.newer_than + 1..=self.replay.start.version;
            let message = self.retained.get(topic, now_ms).filter(|_| is_permitted);
            if let Some(message) = message.filter(|it| versions.contains(&it.version())) {
                if message.payload().len() > reserved {
                    break;
                }
                is_blocked = self.send_one(session, &message, &mut out)?.is_err();
                bytes += message.payload().len() + topic.len() + PACKET_BYTES;
            }
            if is_blocked {
                break;
            }
            *left = rest;
        }
        session.outbox.notice(&out);
        drop((out, frozen));
        session.outbox.flush();
        drop(memory);
        if is_blocked {
            session.room().await;
        }
        Ok(())
    }

    /// Sends a retained message through the client's queue, or directly at `QoS` 0. It also goes
    /// directly during an alarm, because a consumer must be able to subscribe then.
    fn send_one(
        &self,
        session: &mut Session,
        message: &RetainedMessage,
        out: &mut Vec<u8>,
    ) -> Result<Result<(), Backpressure>, Refusal> {
        let (mut headers, Replay { options, queue, .. }) = (Vec::new(), self.replay);
        let (stored, payload) = (message.properties(&mut headers), message.payload());
        let mut own = MqttExtension::read(&stored);
        if options.qos.min(own.qos()) > 0 {
            own.flags |= MqttExtension::FOR_SUBSCRIPTION;
            own.subscription_id = options.id;
            if options.qos < 2 {
                own.flags &= !MqttExtension::QOS_2;
            }
            let own = own.encode();
            let extension = Some((MqttExtension::PROTOCOL, &own[..]));
            let properties =
                &Properties { dedup_key: None, deliver_at_ms: None, extension, ..stored };
            let to = session.destination(Destination::Queue(queue));
            let copy =
                Outgoing { to, properties, payload, level: ConfirmLevel::Memory, is_durable: true };
            let on_alarm = std::mem::replace(&mut session.mode.on_alarm, OnAlarm::Reject);
            let _ = session.publish(&[copy], true);
            session.mode.on_alarm = on_alarm;
            match session.outcomes().first() {
                None => return Ok(Err(Backpressure)),
                Some(Ok(_)) => return Ok(Ok(())),
                Some(Err(
                    refusal @ (Refusal::Closing | Refusal::LeaderChanged | Refusal::LogPoisoned),
                )) => return Err(*refusal),
                _ => {}
            }
        }
        self.format
            .encode(out, &LiveMessage { exchange: b"", key: b"", properties: &stored, payload });
        Ok(Ok(()))
    }
}

/// Waits until the outbox has capacity for both retained and new messages.
async fn await_reader(session: &Session) -> Result<(), Refusal> {
    let outbox = &session.outbox;
    if outbox.pressure() > STEP_BYTES {
        // Under constant traffic, the outbox may never be empty.
        let _ = tokio::time::timeout(EMPTY_WITHIN, outbox.emptied()).await;
        outbox.drained().await;
    }
    if outbox.is_closed() { Err(outbox.refusal().unwrap_or(Refusal::Closing)) } else { Ok(()) }
}
