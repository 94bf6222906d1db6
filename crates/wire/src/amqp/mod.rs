//! The codec for AMQP 0-9-1, in the dialect that `RabbitMQ` clients use.
//!
//! [`frame`] handles frames, [`method`] the payload of method frames (type 1), [`properties`]
//! content headers, and [`table`] the field tables in both. `fields` reads and writes primitive
//! values. Numbers are big-endian. Decoders borrow from their input and do not allocate.

mod fields;
pub mod frame;
pub mod method;
pub mod properties;
pub mod table;

pub use fields::NOT_UTF8;
pub use frame::{Frame, FrameKind, Read};
pub use method::{Method, MethodId};
pub use properties::{Basic, ContentHeader, RawProperties};
pub use table::{Field, List, Table, TableWriter};

use thiserror::Error;

/// The protocol header, which a client sends first.
pub const GREETING: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

/// A decoding error. All of them close the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum WireError {
    /// A frame exceeds the negotiated maximum.
    #[error("frame size {size} exceeds the negotiated maximum of {most} bytes")]
    FrameTooLarge {
        /// The total size of the frame.
        size: usize,
        /// The negotiated maximum.
        most: usize,
    },
    /// The frame end marker is not at the position that the size specifies.
    #[error("the frame does not end with 0xCE; check its size field")]
    FrameEnd,
    /// The frame type is unknown.
    #[error("unknown frame type {0}")]
    FrameKind(u8),
    /// A field is truncated or malformed.
    #[error("malformed {0}")]
    Syntax(&'static str),
    /// The method is not one that clients send.
    #[error("unknown method {0}")]
    Method(MethodId),
}

impl WireError {
    /// Returns the AMQP reply code.
    pub fn code(&self) -> u16 {
        match self {
            Self::FrameTooLarge { .. } | Self::FrameEnd | Self::FrameKind(_) => 501,
            Self::Syntax(_) => 502,
            Self::Method(_) => 503,
        }
    }
}
