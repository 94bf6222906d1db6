//! The adapter for the text protocol, which `docs/reference/protocols/text.md` specifies.

mod command;
mod handler;
mod intake;
mod live;
pub(crate) mod message;
mod ordinals;
mod outlet;
pub(crate) mod publish;
mod refusal;
mod remote_acks;
mod transaction;

pub(crate) use crate::native::text::handler::Handler;
pub(crate) use crate::native::text::outlet::TextOutlet;
pub(crate) use crate::native::text::refusal::write_reply as write_refused;
