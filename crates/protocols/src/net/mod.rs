//! Networking that all protocols share: listeners, connection limits, sockets and TLS.

pub(crate) mod acceptor;
pub(crate) mod backpressure;
pub(crate) mod connection;
pub(crate) mod descriptors;
pub(crate) mod door;
pub(crate) mod handshake;
pub(crate) mod input;
mod keepalive;
pub(crate) mod linger;
pub(crate) mod listener;
pub(crate) mod log;
pub(crate) mod options;
pub(crate) mod pipe;
pub(crate) mod protocol;
pub(crate) mod proxy;
pub(crate) mod read_buffer;
pub(crate) mod relay;
pub(crate) mod server_verifier;
pub(crate) mod socket;
pub(crate) mod source;
pub mod tls;
pub(crate) mod trust;
pub(crate) mod write_buffer;
