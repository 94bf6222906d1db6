//! Translates retained messages: stores those that are published, and sends them to new
//! subscribers.

use courant::persistent::{MqttExtension, Retain};
use courant::{
    DestinationId, LiveFormat, LiveMessage, Outgoing, Properties, Refusal, Reporter, Session,
};
use courant_wire::mqtt::Publish;

use super::MqttDoor;
use super::filters::Options;
use super::handler::Handler;
use super::message::{PublishProperties, outgoing};
use super::outlet::Agreed;
use super::topic::Wanted;
use crate::publish::{self, Outcome};
use courant::convert::properties::properties_of;

/// Publishes a message and retains it if it is accepted. Returns `None` under backpressure.
///
/// With several shards, the caller has to do the others first, and then publish locally. A will
/// has the `version` from when it became due, and does not replace a newer retained message.
pub(super) async fn publish(
    door: &MqttDoor,
    session: &mut Session,
    to: DestinationId,
    publish: &Publish<'_>,
    version: Option<u64>,
) -> Result<Option<Outcome>, Refusal> {
    let now = session.now();
    let (published, stored) =
        (PublishProperties::read(publish), PublishProperties::retained(publish));
    let (mut headers, mut stored_headers) = (Vec::new(), Vec::new());
    let properties = &properties_of(published.as_ref(), &mut headers, now);
    let message = Outgoing { properties, ..outgoing(to, publish) };
    let retain = Retain {
        topic: publish.topic,
        properties: &properties_of(stored.as_ref(), &mut stored_headers, now),
    };
    let _ = match version {
        None => door.state.retain(session, message, retain).await?,
        Some(it) => {
            door.state.retained().await?.publish_as_of(session, message, retain, it).await?
        }
    };
    Ok(publish::final_outcomes(session).first().copied())
}

/// Encodes the stored values that a new subscription gets at `QoS` 0.
pub(super) struct RetainedPublishes {
    agreed: Agreed,
    options: Options,
    reporter: Reporter,
}

impl RetainedPublishes {
    /// Appends a packet, unless it is too large for the client.
    pub(super) fn write(&self, out: &mut Vec<u8>, content: (&str, &Properties<'_>, &[u8])) {
        let mut buffer = Vec::new();
        let packet = self.agreed.publication(content, &self.options, &mut buffer);
        if packet.size() <= self.agreed.packet_bytes_max {
            packet.write(out);
        } else {
            self.reporter.dropped("packet-too-large", content.0, 1);
        }
    }
}

impl LiveFormat for RetainedPublishes {
    fn door(&self) -> u8 {
        super::live::PROTOCOL
    }

    /// No other subscription shares these packets.
    fn prefix(&self) -> &[u8] {
        &[]
    }

    fn encode(
        &self,
        out: &mut Vec<u8>,
        &LiveMessage { properties, payload, .. }: &LiveMessage<'_>,
    ) {
        self.write(out, (MqttExtension::read(properties).topic, properties, payload));
    }
}

impl Handler {
    pub(super) fn retained_format(&self, wanted: Wanted) -> RetainedPublishes {
        let (agreed, reporter) = (self.agreed.clone(), self.session.reporter().clone());
        RetainedPublishes { agreed, options: Options::retained(0, wanted.id), reporter }
    }
}
