//! Translates the configuration and definitions of other brokers.

pub(crate) mod blockqueue;
pub(crate) mod listener;
pub(crate) mod mosquitto;
mod output;
mod page;
pub(crate) mod polestar;
pub(crate) mod pub_sub;
pub(crate) mod rabbitmq;
