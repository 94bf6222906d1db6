//! Translates the definitions that `RabbitMQ` exports.

pub(crate) mod definitions;
mod limits;
pub(crate) mod plan;
pub(crate) mod policy;
pub(crate) mod users;
