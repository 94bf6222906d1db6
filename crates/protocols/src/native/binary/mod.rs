//! The adapter for the binary protocol, which `docs/reference/protocols/binary.md` specifies.

mod admin;
mod command;
mod commit;
mod handler;
mod intake;
mod line;
mod live;
mod message;
mod outlet;
mod publish;
mod refusal;
mod settle;

pub(crate) use crate::native::binary::handler::Handler;
pub(crate) use crate::native::binary::outlet::BinaryOutlet;
pub(crate) use crate::native::binary::refusal::write_refused;
