//! The options of a client that the broker dials.

use std::net::IpAddr;
use std::time::Duration;

use crate::error::{ConnectError, RequestError};
use crate::options::setters::setters;

/// The name and the address of a client that the broker dials. See [`crate::Client::listen`].
#[derive(Clone, Debug)]
pub struct Listen {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) advertised: Option<String>,
    networks: Vec<(IpAddr, u8)>,
    pub(crate) timeout: Duration,
}

/// An error that occurred while waiting for the broker's first connection.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListenError {
    /// The local address could not be bound.
    #[error("cannot listen on {address}: {error}")]
    Bind {
        /// The local address.
        address: String,
        /// The underlying error.
        error: std::io::Error,
    },
    /// The client could not reach the broker, or could not log in.
    #[error("{0}")]
    Connect(ConnectError),
    /// The push subscription could not be set.
    #[error("cannot register for dial-back: {0}")]
    Register(RequestError),
    /// The broker did not connect in time.
    #[error("timed out waiting for the broker to connect to {url}: {cause}")]
    TimedOut {
        /// The URL of the push subscription.
        url: String,
        /// The most likely cause.
        cause: String,
    },
}

impl Listen {
    /// Listens on `address`, which is `HOST:PORT`, for the push subscription `name`. Port 0 selects
    /// a free port. Each process needs its own name.
    pub fn new(name: impl Into<String>, address: impl Into<String>) -> Self {
        let (name, address, timeout) = (name.into(), address.into(), Duration::from_secs(30));
        Self { name, address, advertised: None, networks: Vec::new(), timeout }
    }

    /// Also accepts connections from the network that has the first `prefix` bits of `address`.
    /// Without TLS, any program in that network can obtain the client's credentials.
    #[must_use]
    pub fn accept_from(mut self, address: IpAddr, prefix: u8) -> Self {
        self.networks.push((address, prefix));
        self
    }

    setters! {
        /// Sets the `HOST:PORT` that the broker dials, for a client behind NAT. The default is the
        /// bound address. For `0.0.0.0` or `::`, it is the address from which the broker is
        /// reached.
        pub fn advertise(address: impl Into<String>) => advertised = Some(address.into());

        /// Limits the wait for the broker's first connection. The default is 30 seconds, because
        /// the broker can pause for 10 seconds between attempts.
        pub fn timeout(timeout: Duration) => timeout = timeout;
    }

    /// Returns true if `peer` is in a network from [`Listen::accept_from`].
    pub(crate) fn has_network_of(&self, peer: IpAddr) -> bool {
        self.networks.iter().any(|&(address, prefix)| {
            let (common, width) = match (address, peer) {
                (IpAddr::V4(a), IpAddr::V4(b)) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), 32),
                (IpAddr::V6(a), IpAddr::V6(b)) => {
                    ((a.to_bits() ^ b.to_bits()).leading_zeros(), 128)
                }
                _ => return false,
            };
            common >= u32::from(prefix).min(width)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        for (network, prefix, peer, expected) in [
            ("10.1.0.0", 16, "10.1.255.7", true),
            ("10.1.0.0", 16, "10.2.0.0", false),
            ("10.1.0.9", 255, "10.1.0.9", true),
            ("10.1.0.9", 255, "10.1.0.8", false),
            ("0.0.0.0", 0, "192.0.2.1", true),
            ("0.0.0.0", 0, "::1", false),
            ("fd00::", 8, "fd12::1", true),
            ("fd00::", 8, "fe80::1", false),
        ] {
            let listen = Listen::new("", "").accept_from(network.parse().unwrap(), prefix);
            assert_eq!(listen.has_network_of(peer.parse().unwrap()), expected, "{network} {peer}");
        }
    }
}
