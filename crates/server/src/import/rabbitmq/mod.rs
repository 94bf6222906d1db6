//! Translates the definitions that `RabbitMQ` exports.

pub(crate) mod definitions;
mod limits;
pub(crate) mod plan;
mod policy;
pub(crate) mod users;
