//! MQTT packet framing: a byte with the type and flags, the remaining length, and the contents.

use super::fields::Fields;
use super::{Version, WireError, reason};

/// What a packet is. The numbers are MQTT's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum PacketKind {
    /// A client introduces itself.
    Connect = 1,
    /// It is let in, or not.
    ConnAck,
    /// A message.
    Publish,
    /// The answer to one of quality 1.
    PubAck,
    /// The first answer to one of quality 2.
    PubRec,
    /// The sender will not send it again.
    PubRel,
    /// The last answer to one of quality 2.
    PubComp,
    /// A client wants messages.
    Subscribe,
    /// Which it will get.
    SubAck,
    /// It wants some no more.
    Unsubscribe,
    /// They will not come any more.
    UnsubAck,
    /// Is anybody there?
    PingReq,
    /// Yes.
    PingResp,
    /// Somebody goes.
    Disconnect,
    /// Logging in takes more than one step.
    Auth,
}

impl PacketKind {
    fn of(first: u8) -> Option<Self> {
        use PacketKind::{
            Auth, ConnAck, Connect, Disconnect, PingReq, PingResp, PubAck, PubComp, PubRec, PubRel,
            Publish, SubAck, Subscribe, UnsubAck, Unsubscribe,
        };
        let all = [
            Connect,
            ConnAck,
            Publish,
            PubAck,
            PubRec,
            PubRel,
            PubComp,
            Subscribe,
            SubAck,
            Unsubscribe,
            UnsubAck,
            PingReq,
            PingResp,
            Disconnect,
            Auth,
        ];
        all.get(usize::from(first >> 4).checked_sub(1)?).copied()
    }

    /// The flags that it has to have; those of PUBLISH say something.
    fn flags(self) -> Option<u8> {
        match self {
            Self::Publish => None,
            Self::PubRel | Self::Subscribe | Self::Unsubscribe => Some(0b0010),
            _ => Some(0),
        }
    }
}

/// A packet, borrowed from a stream.
#[derive(Debug, Clone, Copy)]
pub struct Packet<'a> {
    /// What it is.
    pub kind: PacketKind,
    /// The lower half of its first byte.
    pub flags: u8,
    /// What stands in it.
    pub body: &'a [u8],
    /// Bytes of all of it.
    pub size: usize,
}

/// What stands at the beginning of a stream.
#[derive(Debug)]
pub enum Read<'a> {
    /// A whole packet.
    Packet(Packet<'a>),
    /// A part of one: so many bytes are needed at least.
    Incomplete(usize),
    /// Nothing that could be read.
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
        return Read::Refused(WireError::malformed("there is no packet of type 0"));
    };
    let flags = first & 0xf;
    if kind.flags().is_some_and(|wanted| flags != wanted) && version != Version::V31 {
        return Read::Refused(WireError::malformed("the flags of a packet are wrong"));
    }
    let mut fields = Fields::new(after);
    let length = match fields.number() {
        Ok(length) => usize::try_from(length).unwrap_or(usize::MAX),
        Err(_) if after.len() < 4 => return Read::Incomplete(input.len() + 1),
        Err(error) => return Read::Refused(error),
    };
    let size = (input.len() - fields.left.len()).saturating_add(length);
    if size > bytes_max {
        let text = "a packet is larger than allowed";
        return Read::Refused(WireError { reason: reason::TOO_LARGE, text });
    }
    match fields.left.get(..length) {
        Some(body) => Read::Packet(Packet { kind, flags, body, size }),
        None => Read::Incomplete(size),
    }
}
