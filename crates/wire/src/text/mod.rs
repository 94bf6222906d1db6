//! The text protocol: lines a person can type, specified in `docs/reference/protocols/text.md`.
//!
//! The tables [`Verb`] and [`OPTIONS`] define the valid commands, and [`decode`] parses them.
//! [`Line`] encodes any line, while [`reply`] and [`request`] have fast encoders for the common
//! ones. A client parses responses with [`decode_reply`].

mod client;
mod command;
mod datagram;
mod decode;
mod destination;
mod error;
mod frame;
mod line;
pub(crate) mod login;
mod option;
mod options;
pub mod reply;
pub mod request;
mod scan;
mod verb;

pub use client::{DecodedReply, Fields, Reply, ReplyError, decode_reply};
pub use command::{Command, Confirm, Decoded, Listed, Publish, Settle};
pub use datagram::{DatagramError, append_datagram};
pub use decode::decode;
pub(crate) use decode::{decode_rest, split_verb};
pub use destination::{Destination, DestinationKind};
pub use error::WireError;
pub use line::Line;
pub use login::{Login, LoginError};
pub use option::{Form, HeaderForm, Key, OPTIONS, OptionSpec, Support};
pub use options::{Handles, HeaderField, Options};
pub use verb::Verb;
