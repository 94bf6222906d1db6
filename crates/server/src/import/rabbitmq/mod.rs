//! Translates the definitions that `RabbitMQ` exports.

pub(crate) mod definitions;
pub(crate) mod pattern;
pub(crate) mod plan;
pub(crate) mod users;
