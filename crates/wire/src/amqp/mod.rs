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

/// What a client sends first.
pub const GREETING: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

/// Why bytes say nothing. Each ends the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum WireError {
    /// A frame is larger than was agreed.
    #[error("a frame of {size} bytes is larger than the {most} that were agreed")]
    FrameTooLarge {
        /// All of it.
        size: usize,
        /// What was agreed.
        most: usize,
    },
    /// A frame does not end where its size says.
    #[error("a frame does not end with 0xCE: its size is wrong")]
    FrameEnd,
    /// There is no such type of frame.
    #[error("there is no frame of type {0}")]
    FrameKind(u8),
    /// A field is cut off, or none of its kind.
    #[error("{0} is not as the specification says")]
    Syntax(&'static str),
    /// No such method is sent by clients.
    #[error("there is no method {0}")]
    Method(MethodId),
}

impl WireError {
    /// AMQP's number for it.
    pub fn code(&self) -> u16 {
        match self {
            Self::FrameTooLarge { .. } | Self::FrameEnd | Self::FrameKind(_) => 501,
            Self::Syntax(_) => 502,
            Self::Method(_) => 503,
        }
    }
}
