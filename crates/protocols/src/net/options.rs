//! The options of the native listener, which the AMQP and MQTT listeners also use.

use crate::net::source::SourceCaps;
use crate::net::tls::Certificate;
use std::net::SocketAddr;
use std::time::Duration;

/// Options of the native door.
#[derive(Debug, Clone)]
pub struct NativeOptions {
    /// Where it listens.
    pub address: SocketAddr,
    /// Connections at a time.
    pub connections_max: usize,
    /// How many of them one source may have: an IPv4 address, or 64 bits of an IPv6 address.
    pub per_source: SourceCaps,
    /// How long a connection may take to send CONNECT.
    pub handshake_within: Duration,
    /// A connection that is silent for so long is sent a PING; after twice that it is closed.
    pub ping_every: Duration,
    /// What is shown to clients that want TLS; without one they are refused.
    pub certificate: Option<Certificate>,
    /// Whether clients without TLS are refused.
    pub tls_required: bool,
}

impl Default for NativeOptions {
    fn default() -> Self {
        Self {
            address: SocketAddr::from(([127, 0, 0, 1], 7530)),
            connections_max: 16_384,
            per_source: SourceCaps::default(),
            handshake_within: Duration::from_secs(10),
            ping_every: Duration::from_secs(15),
            certificate: None,
            tls_required: false,
        }
    }
}
