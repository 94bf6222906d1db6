//! The stored form of a message, its destination, and its confirmation.

pub(crate) mod admission;
pub(crate) mod amqp_extension;
pub(crate) mod confirm;
pub(crate) mod dead_letter;
pub(crate) mod destination;
pub(crate) mod envelope;
