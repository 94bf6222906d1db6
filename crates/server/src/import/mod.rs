//! Translates the configuration and definitions of other brokers.

pub(crate) mod http_brokers;
pub(crate) mod mosquitto;
mod output;
pub(crate) mod polestar;
pub(crate) mod rabbitmq;
