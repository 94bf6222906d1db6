//! Translates the definitions that `RabbitMQ` exports.

pub(crate) mod definitions;
mod limits;
pub(crate) mod pattern;
pub(crate) mod plan;
mod policy;
mod role;
pub(crate) mod users;
