//! Finds the real address of a client behind a load balancer.
//!
//! A connection from a trusted address may begin with a PROXY protocol header, version 1 or 2. The
//! header is optional, so health checks and direct clients at such an address also work.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

pub use courant::access::InvalidNetwork as InvalidProxy;
use courant::access::Networks;
use ppp::{v1, v2};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The reason in the log for a PROXY header from any other address.
pub(crate) const UNTRUSTED: &str =
    "a PROXY header came from an address that is not in proxy.trusted";

const V1_PREFIX: &[u8] = b"PROXY ";
const V1_BYTES_MAX: usize = 107;
/// The signature, two bytes for the command and address family, and two for the length.
const V2_FIXED_BYTES: usize = 16;
/// Version 2 and the command LOCAL, whose address family and addresses are ignored.
const V2_LOCAL: u8 = 0x20;
/// The pause before a header that has arrived in part is looked at again.
const PAUSE: Duration = Duration::from_millis(5);

/// The addresses of the load balancers and reverse proxies that may state a client's address.
///
/// It is parsed from addresses and networks separated by commas, such as `10.0.0.0/8, ::1`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedProxies(Networks);

impl FromStr for TrustedProxies {
    type Err = InvalidProxy;

    fn from_str(text: &str) -> Result<Self, InvalidProxy> {
        text.parse().map(Self)
    }
}

impl TrustedProxies {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(address)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// Waits until the first bytes show whether there is a header. It consumes nothing.
async fn detect(stream: &TcpStream) -> io::Result<Option<Version>> {
    loop {
        let mut first = [0; v2::PROTOCOL_PREFIX.len()];
        let count = stream.peek(&mut first).await?;
        let mut is_undecided = false;
        for (prefix, version) in [(V1_PREFIX, Version::V1), (v2::PROTOCOL_PREFIX, Version::V2)] {
            if first[..count].starts_with(prefix) {
                return Ok(Some(version));
            }
            is_undecided |= count > 0 && prefix.starts_with(&first[..count]);
        }
        if !is_undecided {
            return Ok(None);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns true if the connection begins with a PROXY header.
pub(crate) async fn has_header(stream: &TcpStream) -> bool {
    matches!(detect(stream).await, Ok(Some(_)))
}

/// Consumes the header, if there is one, and returns the client's address that it states.
pub(crate) async fn read_header(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let invalid = |error: &dyn std::fmt::Display| {
        io::Error::new(io::ErrorKind::InvalidData, format!("invalid PROXY header: {error}"))
    };
    let address = match detect(stream).await? {
        None => None,
        Some(Version::V1) => {
            let mut line = Vec::new();
            // Byte by byte, because the client's own data follows directly.
            while !line.ends_with(b"\n") && line.len() < V1_BYTES_MAX {
                line.push(stream.read_u8().await?);
            }
            // The library rejects some of the text that the specification says to ignore.
            if line.starts_with(b"PROXY UNKNOWN ") && line.ends_with(b"\r\n") {
                return Ok(None);
            }
            match v1::Header::try_from(&line[..]).map_err(|error| invalid(&error))?.addresses {
                v1::Addresses::Tcp4(it) => Some((IpAddr::from(it.source_address), it.source_port)),
                v1::Addresses::Tcp6(it) => Some((it.source_address.into(), it.source_port)),
                v1::Addresses::Unknown => None,
            }
        }
        Some(Version::V2) => {
            let mut bytes = vec![0; V2_FIXED_BYTES];
            stream.read_exact(&mut bytes).await?;
            let length = u16::from_be_bytes([bytes[V2_FIXED_BYTES - 2], bytes[V2_FIXED_BYTES - 1]]);
            stream.take(length.into()).read_to_end(&mut bytes).await?;
            if bytes[v2::PROTOCOL_PREFIX.len()] == V2_LOCAL {
                return Ok(None);
            }
            let header = v2::Header::try_from(&bytes[..]).map_err(|error| invalid(&error))?;
            match (header.command, header.addresses) {
                (v2::Command::Proxy, v2::Addresses::IPv4(it)) => {
                    Some((it.source_address.into(), it.source_port))
                }
                (v2::Command::Proxy, v2::Addresses::IPv6(it)) => {
                    Some((it.source_address.into(), it.source_port))
                }
                _ => None,
            }
        }
    };
    Ok(address.map(SocketAddr::from))
}
