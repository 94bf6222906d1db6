//! The codecs of Courant's protocols, which convert between bytes and typed frames.
//!
//! This crate has no I/O, clock or domain types. A decoder borrows from the caller's slice, does
//! not allocate, never reads past the slice, and does not panic on any input. An encoder appends to
//! the caller's `Vec<u8>`. Untrusted sizes are checked against [`limits`] before they are used.
//!
//! Start with [`limits`], [`id`] and [`mod@escape`], then read [`text`] and [`binary`]. Those two
//! protocols are specified in `docs/reference/protocols/text.md` and
//! `docs/reference/protocols/binary.md`. [`amqp`] and [`mqtt`] implement AMQP 0-9-1 and MQTT.
//! [`admin`] and [`envelope`] have owned types with serde encodings, so they do allocate.

#![forbid(unsafe_code)]
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation)]

pub mod admin;
pub mod amqp;
pub mod binary;
mod decimal;
pub mod envelope;
pub mod escape;
pub mod excerpt;
pub mod id;
pub mod limits;
pub mod mqtt;
mod ordered;
pub mod property;
pub mod quantity;
pub mod text;
mod variants;

pub use escape::{NameError, Text, escape, unescape_into, validate_name};
pub use excerpt::Excerpt;
pub use id::{Handle, IdError, MessageId};
pub use limits::{BATCH_MAX, Limits};
