//! Routes that imitate the HTTP APIs of other brokers.

pub(crate) mod blockqueue;
pub(crate) mod pubsub;
pub(crate) mod rabbitmq;
