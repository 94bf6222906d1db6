//! Translates the definitions that `RabbitMQ` exports.

pub(crate) mod definitions;
pub(crate) mod pattern;
pub(crate) mod plan;
mod policy;
pub(crate) mod users;
