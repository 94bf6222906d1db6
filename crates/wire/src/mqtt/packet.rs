//! MQTT packet framing: a byte with the type and flags, the remaining length, and the contents.

#![expect(missing_docs, reason = "strum derives `into_str` without a comment")]

use super::fields::Fields;
use super::{Version, WireError, reason};
use strum::{Display, IntoStaticStr, VariantArray};

/// The packet type, numbered as in the MQTT specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "UPPERCASE", const_into_str)]
#[repr(u8)]
pub enum PacketKind {
    /// A connection request.
    Connect = 1,
    /// The response to a connection request.
    ConnAck,
    /// A message.
    Publish,
    /// The acknowledgment of a `QoS` 1 message.
    PubAck,
    /// The first acknowledgment of a `QoS` 2 message.
    PubRec,
    /// The sender will not send it again.
    PubRel,
    /// The final acknowledgment of a `QoS` 2 message.
    PubComp,
    /// A subscribe request.
    Subscribe,
    /// The response to a subscribe request.
    SubAck,
    /// An unsubscribe request.
    Unsubscribe,
    /// The response to an unsubscribe request.
    UnsubAck,
    /// A keepalive request.
    PingReq,
    /// Yes.
    PingResp,
    /// Somebody goes.
    Disconnect,
    /// A step of enhanced authentication.
    Auth,
}

impl PacketKind {
    fn of(first: u8) -> Option<Self> {
        Self::VARIANTS.get(usize::from(first >> 4).checked_sub(1)?).copied()
    }

    /// Returns the required flags, or `None` for PUBLISH, whose flags vary.
    fn flags(self) -> Option<u8> {
        match self {
            Self::Publish => None,
            Self::PubRel | Self::Subscribe | Self::Unsubscribe => Some(0b0010),
            _ => Some(0),
        }
    }

    /// Returns the name that the specification uses.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// A packet, borrowed from a stream.
#[derive(Debug, Clone, Copy)]
pub struct Packet<'a> {
    /// The packet type.
    pub kind: PacketKind,
    /// The lower half of its first byte.
    pub flags: u8,
    /// The bytes after the fixed header.
    pub body: &'a [u8],
    /// The total size in bytes.
    pub size: usize,
}

/// The result of reading the start of a stream.
#[derive(Debug)]
pub enum Read<'a> {
    /// A complete packet.
    Packet(Packet<'a>),
    /// A partial packet. At least this many bytes are needed.
    Incomplete(usize),
    /// Invalid input.
    Refused(WireError),
}

/// Finds the first packet, which may have up to `bytes_max` bytes.
#[inline]
pub fn read(input: &[u8], bytes_max: usize) -> Read<'_> {
    read_as(input, bytes_max, Version::V5)
}

/// Like [`read`], with the rules of a protocol version. MQTT 3.1 does not reserve any flags, and
/// its clients set DUP on every packet that they resend.
#[inline]
pub fn read_as(input: &[u8], bytes_max: usize, version: Version) -> Read<'_> {
    let Some((first, after)) = input.split_first() else { return Read::Incomplete(2) };
    let Some(kind) = PacketKind::of(*first) else {
        return Read::Refused(WireError::malformed("packet type 0 is reserved"));
    };
    let flags = first & 0xf;
    if kind.flags().is_some_and(|wanted| flags != wanted) && version != Version::V31 {
        return Read::Refused(WireError::malformed("the fixed header has invalid flags"));
    }
    let mut fields = Fields::new(after);
    let length = match fields.number() {
        Ok(length) => usize::try_from(length).unwrap_or(usize::MAX),
        Err(_) if after.len() < 4 => return Read::Incomplete(input.len() + 1),
        Err(error) => return Read::Refused(error),
    };
    let size = (input.len() - fields.left.len()).saturating_add(length);
    if size > bytes_max {
        let text = "the packet exceeds the maximum packet size";
        return Read::Refused(WireError { reason: reason::TOO_LARGE, text });
    }
    match fields.left.get(..length) {
        Some(body) => Read::Packet(Packet { kind, flags, body, size }),
        None => Read::Incomplete(size),
    }
}
