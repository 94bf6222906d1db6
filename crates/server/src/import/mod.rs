//! Translates the configuration and definitions of other brokers.

pub(crate) mod http_brokers;
pub(crate) mod mosquitto;
pub(crate) mod polestar;
pub(crate) mod rabbitmq;
