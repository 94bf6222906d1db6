//! The binary protocol: frames of fixed fields, specified in `docs/reference/protocols/binary.md`.
//!
//! [`CommandKind`] and [`ReplyKind`] list the frame types. A server uses [`decode`] for commands
//! and [`reply`] for responses, and a client uses [`request`] and [`decode_reply`]. [`Property`]
//! represents message properties in both directions.
//!
//! A frame is fully validated when it is decoded, so iterating over its contents cannot fail.

pub(crate) mod body;
mod client;
mod command;
mod decode;
mod error;
mod frame;
mod kind;
mod properties;
pub mod reply;
pub mod request;

pub use client::{
    Confirms, DecodedReply, Deliveries, Delivery, More, Reply, ReplyError, decode_reply,
    reply_bytes,
};
pub use command::{
    Command, Decoded, Destination, Get, Handles, Message, Messages, Publish, PublishHead, Settle,
    Subscribe, Verdict,
};
pub use decode::decode;
pub use error::WireError;
pub use frame::{HEAD_BYTES, OpenFrame};
pub use kind::{CommandKind, ReplyKind};
pub use properties::{Header, Properties, Property, Tag, Value};
pub use reply::{Closes, Confirmed, DeliveryHead, Refused, Retry};
