//! The codec for MQTT 3.1, 3.1.1 and 5.
//!
//! [`packet`] splits a stream into packets, [`request`] decodes client packets, [`property`]
//! handles MQTT 5 properties, and [`reply`] encodes the broker's packets. Decoders borrow from
//! their input and do not allocate.

mod fields;
pub mod packet;
pub mod property;
pub mod reply;
pub mod request;

pub use packet::{Packet, PacketKind, Read};
pub use property::{Properties, Value};
pub use request::{Answer, Connect, Disconnect, Filter, Publish, Subscribe, Unsubscribe, Will};

use thiserror::Error;

/// What a client speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// 3.1, the one before there was a standard.
    V31,
    /// 3.1.1.
    V311,
    /// 5.
    V5,
}

/// Numbers that say what became of a packet. Version 3 has few of them, by other numbers.
pub mod reason {
    /// It was done.
    pub const SUCCESS: u8 = 0x00;
    /// DISCONNECT: the will is to be published all the same.
    pub const WITH_WILL: u8 = 0x04;
    /// It was published, and nobody listens.
    pub const NO_SUBSCRIBERS: u8 = 0x10;
    /// UNSUBSCRIBE: there was no such subscription.
    pub const NO_SUBSCRIPTION: u8 = 0x11;
    /// For no reason that has a number.
    pub const UNSPECIFIED: u8 = 0x80;
    /// A packet is not as the specification says.
    pub const MALFORMED: u8 = 0x81;
    /// A packet says what it may not, or came when it may not.
    pub const PROTOCOL: u8 = 0x82;
    /// There is no such version.
    pub const VERSION: u8 = 0x84;
    /// The client id is not allowed.
    pub const CLIENT_ID: u8 = 0x85;
    /// User or password are wrong.
    pub const CREDENTIALS: u8 = 0x86;
    /// The user may not do that.
    pub const NOT_AUTHORIZED: u8 = 0x87;
    /// The broker is not there now.
    pub const UNAVAILABLE: u8 = 0x88;
    /// There are too many connections, or too much is going on.
    pub const BUSY: u8 = 0x89;
    /// Somebody tried too often.
    pub const BANNED: u8 = 0x8A;
    /// The broker ends.
    pub const SHUTTING_DOWN: u8 = 0x8B;
    /// The client should connect to another server.
    pub const USE_ANOTHER_SERVER: u8 = 0x9C;
    /// There is no such way to log in.
    pub const AUTH_METHOD: u8 = 0x8C;
    /// Nothing was heard for too long.
    pub const KEEP_ALIVE: u8 = 0x8D;
    /// Another connection took the session over.
    pub const TAKEN_OVER: u8 = 0x8E;
    /// It is no topic filter.
    pub const FILTER: u8 = 0x8F;
    /// It is no topic name.
    pub const TOPIC: u8 = 0x90;
    /// No message with that number is on its way.
    pub const PACKET_ID: u8 = 0x92;
    /// There is no such topic alias.
    pub const ALIAS: u8 = 0x94;
    /// The packet is too large.
    pub const TOO_LARGE: u8 = 0x95;
    /// A limit is reached.
    pub const QUOTA: u8 = 0x97;
    /// Somebody who may has ended it.
    pub const ADMINISTRATIVE: u8 = 0x98;
}

/// Why bytes say nothing. Each ends the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{text}")]
pub struct WireError {
    /// The number of [`reason`] for it.
    pub reason: u8,
    /// The same in words.
    pub text: &'static str,
}

impl WireError {
    pub(crate) fn malformed(text: &'static str) -> Self {
        Self { reason: reason::MALFORMED, text }
    }

    pub(crate) fn protocol(text: &'static str) -> Self {
        Self { reason: reason::PROTOCOL, text }
    }
}
