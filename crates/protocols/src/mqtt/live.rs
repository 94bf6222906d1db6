//! Encodes the messages of live subscriptions, which have `QoS` 0.

use std::cell::RefCell;
use std::sync::Arc;

use courant::persistent::MqttExtension;
use courant::{LiveFormat, LiveMessage, Reporter, Tag};
use courant_wire::mqtt::Version;

use super::deliveries::Deliveries;
use super::filters::Options;
use super::outlet::Agreed;
use super::sys;
use super::topic::{Wanted, topic_of};

/// The number of MQTT among the live formats.
pub(super) const PROTOCOL: u8 = 4;

thread_local! {
    /// Buffers for the topic and the properties.
    static BUFFERS: RefCell<(Vec<u8>, Vec<u8>)> = const { RefCell::new((Vec::new(), Vec::new())) };
}

/// The packets of a live subscription.
#[derive(Debug)]
pub(super) struct LivePublishes {
    agreed: Agreed,
    wanted: Wanted,
    /// Whether the filter begins with a wildcard, which does not match topics that begin with `$`.
    is_open: bool,
    /// Its rank and the client's other filters, if one of them overlaps this one.
    others: Option<(Tag, Arc<Deliveries>)>,
    /// Subscriptions with the same prefix get the same bytes.
    prefix: Vec<u8>,
    reporter: Reporter,
}

impl LivePublishes {
    pub(super) fn new(
        agreed: Agreed,
        (filter, wanted): (&str, Wanted),
        others: Option<(Tag, Arc<Deliveries>)>,
        reporter: Reporter,
    ) -> Self {
        let (is_v5, is_open) = (agreed.version == Version::V5, filter.starts_with(['+', '#']));
        let mut prefix = vec![is_v5.into(), wanted.as_published.into(), is_open.into()];
        prefix.extend_from_slice(&agreed.packet_bytes_max.to_be_bytes());
        prefix.extend_from_slice(&wanted.id.to_be_bytes());
        if let Some((rank, deliveries)) = &others {
            prefix.extend_from_slice(&Arc::as_ptr(deliveries).addr().to_be_bytes());
            prefix.extend_from_slice(&rank.to_be_bytes());
        }
        Self { agreed, wanted, is_open, others, prefix, reporter }
    }

    /// Returns the options of a message, or `None` if this subscription does not send it.
    fn options(&self, topic: &str, is_retained: bool) -> Option<Options> {
        if let Some((rank, deliveries)) = &self.others {
            return deliveries.lock().filters.live(*rank, topic, is_retained);
        }
        let mut options = Options::default();
        options.add(self.wanted, (0, is_retained));
        (!self.is_open || !topic.starts_with('$')).then_some(options)
    }
}

impl LiveFormat for LivePublishes {
    fn door(&self) -> u8 {
        PROTOCOL
    }

    fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        BUFFERS.with_borrow_mut(|(buffer, properties)| {
            let LiveMessage { exchange, key, payload, .. } = *message;
            let Some(mut topic) = topic_of((exchange, key), &MqttExtension::default(), buffer)
            else {
                return self.reporter.dropped("invalid-topic", &String::from_utf8_lossy(buffer), 1);
            };
            let prefixed;
            if exchange == sys::EXCHANGE.as_bytes() {
                prefixed = [sys::PREFIX, topic].concat();
                topic = &prefixed;
            }
            let is_retained = MqttExtension::read(message.properties).has(MqttExtension::RETAIN);
            let Some(options) = self.options(topic, is_retained) else { return };
            let content = (topic, message.properties, payload);
            let packet = self.agreed.publication(content, &options, properties);
            if packet.size() <= self.agreed.packet_bytes_max {
                packet.write(out);
            } else {
                self.reporter.dropped("packet-too-large", topic, 1);
            }
        });
    }
}
