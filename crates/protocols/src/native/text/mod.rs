//! The text door, as specified in `docs/reference/protocols/text.md`.

mod command;
mod handler;
mod intake;
mod live;
pub(crate) mod message;
mod outlet;
mod publish;
mod refusal;
mod transaction;

pub(crate) use crate::native::text::handler::Handler;
pub(crate) use crate::native::text::outlet::TextOutlet;
pub(crate) use crate::native::text::refusal::write_reply as write_refused;
