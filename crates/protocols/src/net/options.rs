//! The options of the native listener, which the AMQP and MQTT listeners also use.

use crate::net::source::SourceCaps;
use crate::net::tls::Certificate;
use std::net::SocketAddr;
use std::time::Duration;

/// Options of the native door.
#[derive(Debug, Clone, smart_default::SmartDefault)]
pub struct NativeOptions {
    /// Where it listens.
    #[default(SocketAddr::from(([127, 0, 0, 1], 7530)))]
    pub address: SocketAddr,
    /// Connections at a time.
    #[default(16_384)]
    pub connections_max: usize,
    /// How many of them one source may have: an IPv4 address, or 64 bits of an IPv6 address.
    pub per_source: SourceCaps,
    /// How long a connection may take to send CONNECT.
    #[default(Duration::from_secs(10))]
    pub handshake_within: Duration,
    /// A connection that is silent for so long is sent a PING; after twice that it is closed.
    #[default(Duration::from_secs(15))]
    pub ping_every: Duration,
    /// What is shown to clients that want TLS; without one they are refused.
    pub certificate: Option<Certificate>,
    /// Whether clients without TLS are refused.
    pub tls_required: bool,
}
