//! Translates retained messages: those that clients publish, and those that new subscribers get.

use courant::persistent::{MqttExtension, Retain};
use courant::{
    DestinationId, Header, LiveFormat, LiveMessage, Now, Outgoing, Properties, Reporter,
};
use courant_wire::mqtt::Publish;

use super::filters::Options;
use super::handler::Handler;
use super::message::{PublishProperties, outgoing};
use super::outlet::Agreed;
use super::topic::{QUEUE, Wanted};
use courant::convert::properties::properties_of;

/// The properties of a PUBLISH as it is delivered, and as it is retained.
pub(super) struct PropertyForms<T> {
    delivered: T,
    /// `None` unless the message is retained. One for a queue never is.
    retained: Option<T>,
}

impl<'a> PropertyForms<Option<PublishProperties<'a>>> {
    pub(super) fn of(publish: &Publish<'a>) -> Self {
        let is_retained = publish.is_retained && !publish.topic.starts_with(QUEUE);
        let retained = is_retained.then(|| PublishProperties::retained(publish));
        Self { delivered: PublishProperties::read(publish), retained }
    }

    /// Converts the properties for the broker. `headers` is the storage for their headers.
    pub(super) fn properties<'s>(
        &'s self,
        [delivered, retained]: &'s mut [Vec<Header<'s>>; 2],
        now: Now,
    ) -> PropertyForms<Properties<'s>> {
        PropertyForms {
            delivered: properties_of(self.delivered.as_ref(), delivered, now),
            retained: self.retained.as_ref().map(|it| properties_of(it.as_ref(), retained, now)),
        }
    }
}

impl<'a> PropertyForms<Properties<'a>> {
    /// Returns the message, and the form in which it is retained.
    pub(super) fn message(
        &'a self,
        to: DestinationId,
        publish: &Publish<'a>,
    ) -> (Outgoing<'a>, Option<Retain<'a>>) {
        let retain = |properties| Retain { topic: publish.topic, properties };
        let message = Outgoing { properties: &self.delivered, ..outgoing(to, publish) };
        (message, self.retained.as_ref().map(retain))
    }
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
