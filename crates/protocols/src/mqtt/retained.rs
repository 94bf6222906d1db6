//! Translates retained messages: stores those that are published, and sends them to new
//! subscribers.

use std::sync::Arc;

use courant::persistent::{MqttExtension, Retain, RetainedMessage};
use courant::{ConfirmLevel, Destination, DestinationId, Outgoing, Properties, Refusal, Session};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::reply::Publication;
use courant_wire::mqtt::{Publish, Value, Version};

use super::MqttDoor;
use super::handler::Handler;
use super::message::{PublishProperties, write_properties};
use super::topic::{Wanted, matches};
use crate::publish::properties_in;

/// The number of retained messages that are written to the outbox at a time.
const AT_ONCE: usize = 100;

/// Publishes a message and retains it if it is accepted. The result of the publish is in the
/// session's outcomes, which are empty if the broker applies backpressure.
pub(super) async fn publish(
    door: &MqttDoor,
    session: &mut Session,
    to: DestinationId,
    publish: &Publish<'_>,
) -> Result<(), Refusal> {
    let now_ms = session.now_ms();
    let flags = MqttExtension::STORED | if publish.qos == 0 { MqttExtension::QOS_0 } else { 0 };
    let published = PublishProperties::read(publish, (0, ""), now_ms);
    let stored = PublishProperties::read(publish, (flags, publish.topic), now_ms);
    let (mut headers, mut stored_headers) = (Vec::new(), Vec::new());
    let properties = &properties_in(published.as_ref(), &mut headers);
    let is_durable = publish.qos > 0;
    let level = if is_durable { ConfirmLevel::Committed } else { ConfirmLevel::Memory };
    let message = Outgoing { to, properties, payload: publish.payload, level, is_durable };
    let retain = Retain {
        topic: publish.topic,
        properties: &properties_in(stored.as_ref(), &mut stored_headers),
    };
    door.state().retained().await?.publish(session, message, retain).await.map(drop)
}

impl Handler {
    /// Sends the retained messages that match a new subscription.
    pub(super) async fn send_retained(
        &mut self,
        filter: &str,
        wanted: Wanted,
    ) -> Result<(), Refusal> {
        let retained = Arc::clone(self.door.state().retained().await?);
        retained.catch_up().await;
        let mut topics = vec![Arc::from(filter)];
        // `a/#` also matches `a`.
        let prefix =
            filter.split_once(['+', '#']).map(|(it, _)| it.strip_suffix('/').unwrap_or(it));
        if let Some(prefix) = prefix {
            topics = retained.topics(prefix, None);
        }
        while !topics.is_empty() {
            for some in topics.chunks(AT_ONCE) {
                let now_ms = self.session.now_ms();
                for topic in some.iter().filter(|topic| matches(filter, topic)) {
                    if let Some(message) = retained.get(topic, now_ms) {
                        self.send_one(&message, wanted).await?;
                    }
                }
                self.reply();
                let outbox = Arc::clone(self.session.outbox());
                if outbox.is_congested() {
                    outbox.drained().await;
                }
            }
            let Some(prefix) = prefix else { break };
            topics = retained.topics(prefix, topics.last().map(|last| &**last));
            // There may be very many, and other clients need the thread too.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Sends a retained message through the client's queue, or directly at `QoS` 0. It also goes
    /// directly during an alarm, because a consumer must be able to subscribe then.
    async fn send_one(&mut self, message: &RetainedMessage, wanted: Wanted) -> Result<(), Refusal> {
        let mut headers = Vec::new();
        let stored = message.properties(&mut headers);
        if wanted.qos.min(MqttExtension::read(&stored).qos()) > 0 {
            let to = self.session.destination(Destination::Queue(self.state.queue()));
            let properties = &Properties { dedup_key: None, deliver_at_ms: None, ..stored };
            let copy = Outgoing {
                to,
                properties,
                payload: message.payload(),
                level: ConfirmLevel::Memory,
                is_durable: true,
            };
            match self.session.send(copy).await {
                Ok(_) => return Ok(()),
                Err(refusal @ (Refusal::Closing | Refusal::LogPoisoned)) => return Err(refusal),
                Err(_) => {}
            }
        }
        let mut properties = Vec::new();
        if wanted.id > 0 {
            property::put(&mut properties, id::SUBSCRIPTION_ID, Value::Number(wanted.id));
        }
        write_properties(&mut properties, &stored, self.session.now_ms());
        let publication = Publication {
            is_again: false,
            qos: 0,
            is_retained: true,
            topic: message.topic().as_bytes(),
            id: 0,
            properties: (self.agreed.version == Version::V5).then_some(&properties),
            payload: message.payload(),
        };
        if publication.size() <= self.agreed.packet_bytes_max {
            publication.write(&mut self.replies);
        } else {
            self.session.reporter().dropped("packet-too-large", message.topic(), 1);
        }
        Ok(())
    }
}
