//! MQTT-only message metadata, as it is stored in [`Properties::extension`].
//!
//! The layout is one byte of flags, the publisher's packet ID in two big-endian bytes, and then the
//! topic. Only retained messages and their copies have a topic here. With the flag
//! `FOR_SUBSCRIPTION`, a subscription identifier in four big-endian bytes precedes the topic.

use courant_engine::Properties;

/// MQTT-only message metadata.
#[derive(Debug, Clone, Copy, Default)]
pub struct MqttExtension<'a> {
    /// A combination of the constants of this type.
    pub flags: u8,
    /// The packet ID that the publisher used.
    pub packet_id: u16,
    /// The subscription identifier of a copy with [`Self::FOR_SUBSCRIPTION`], or 0.
    pub subscription_id: u32,
    /// The topic of a retained message. It is empty for other messages.
    pub topic: &'a str,
}

impl<'a> MqttExtension<'a> {
    /// The number that identifies this extension.
    pub const PROTOCOL: u8 = 2;
    /// The message was published at `QoS` 2.
    pub const QOS_2: u8 = 1;
    /// The publisher set the retain flag.
    pub const RETAIN: u8 = 2;
    /// This is the stored retained message, which is older than the subscription.
    pub const STORED: u8 = 4;
    /// The payload is UTF-8.
    pub const TEXT: u8 = 8;
    /// The message was published at `QoS` 0, although it is stored.
    pub const QOS_0: u8 = 16;
    /// This copy of a retained message already has the `QoS` and identifier of its subscription.
    pub const FOR_SUBSCRIPTION: u8 = 32;

    /// Reads the extension. A message from another protocol has the default.
    pub fn read(properties: &Properties<'a>) -> Self {
        let Some((Self::PROTOCOL, [flags, high, low, topic @ ..])) = properties.extension else {
            return Self::default();
        };
        let packet_id = u16::from_be_bytes([*high, *low]);
        let (subscription_id, topic) = match topic.split_first_chunk() {
            Some((id, rest)) if flags & Self::FOR_SUBSCRIPTION != 0 => {
                (u32::from_be_bytes(*id), rest)
            }
            _ => (0, topic),
        };
        let topic = std::str::from_utf8(topic).unwrap_or_default();
        Self { flags: *flags, packet_id, subscription_id, topic }
    }

    /// Returns the stored form, which is empty if no flag is set.
    pub fn encode(&self) -> Vec<u8> {
        if self.flags == 0 {
            return Vec::new();
        }
        let id = self.subscription_id.to_be_bytes();
        let id = if self.has(Self::FOR_SUBSCRIPTION) { &id[..] } else { &[] };
        [&[self.flags][..], &self.packet_id.to_be_bytes(), id, self.topic.as_bytes()].concat()
    }

    /// Returns true if the flag is set.
    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns the `QoS` of the publish. Messages from other protocols count as `QoS` 1.
    pub fn qos(&self) -> u8 {
        match () {
            () if self.has(Self::QOS_0) => 0,
            () if self.has(Self::QOS_2) => 2,
            () => 1,
        }
    }
}
