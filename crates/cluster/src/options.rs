//! The settings of a node.

use crate::error::ConfigError;
use crate::secret::Secret;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const DEFAULT_PORT: u16 = 7533;
/// The most nodes in a cluster.
pub(crate) const NODES_MAX: usize = 9;

/// The validated settings of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClusterOptions {
    /// The address that other nodes use, as `HOST:PORT`.
    pub address: String,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The addresses of all nodes including this one, in sorted order.
    pub peers: Vec<String>,
    /// The shared secret.
    pub secret: Secret,
}

impl ClusterOptions {
    /// Validates the settings. Without `listen`, a node with a loopback address listens only there,
    /// and any other node listens on all interfaces.
    pub fn new(
        address: &str,
        listen: Option<SocketAddr>,
        peers: &[String],
        secret: Secret,
    ) -> Result<Self, ConfigError> {
        let (host, port) = split(address)?;
        let address = normalize(address)?;
        let mut peers = peers.iter().map(|peer| normalize(peer)).collect::<Result<Vec<_>, _>>()?;
        peers.sort();
        if let Some(pair) = peers.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(ConfigError::Duplicate(pair[0].clone()));
        }
        if peers.len() > NODES_MAX {
            return Err(ConfigError::TooMany(peers.len()));
        }
        if !peers.contains(&address) {
            return Err(ConfigError::NotAPeer(address));
        }
        let interface = match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ if host == "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let listen = listen.unwrap_or(SocketAddr::new(interface, port));
        Ok(Self { address, listen, peers, secret })
    }
}

/// Returns the form of an address that all nodes compare: lower case, with a port.
pub(crate) fn normalize(address: &str) -> Result<String, ConfigError> {
    let (host, port) = split(address)?;
    Ok(host
        .parse()
        .map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string()))
}

fn split(address: &str) -> Result<(String, u16), ConfigError> {
    let text = address.trim().to_ascii_lowercase();
    let parts = if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Some((ip.to_string(), DEFAULT_PORT))
    } else if let Ok(socket) = text.parse::<SocketAddr>() {
        Some((socket.ip().to_string(), socket.port()))
    } else {
        let (host, port) = match text.split_once(':') {
            Some((host, port)) => (host, port.parse().ok()),
            None => (&text[..], Some(DEFAULT_PORT)),
        };
        let is_name = host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
        port.filter(|_| is_name && !host.is_empty()).map(|port| (host.to_owned(), port))
    };
    let is_dialable = |(host, port): &(String, u16)| {
        *port != 0 && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    };
    parts.filter(is_dialable).ok_or_else(|| ConfigError::Address(address.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(address: &str, peers: &str) -> Result<ClusterOptions, ConfigError> {
        let peers: Vec<_> = peers.split(',').map(str::to_owned).collect();
        ClusterOptions::new(address, None, &peers, Secret::parse(&"s".repeat(32)).unwrap())
    }

    #[test]
    fn addresses_get_one_spelling() {
        for (given, normal) in [
            (" Node-1 ", "node-1:7533"),
            ("10.0.0.1:9", "10.0.0.1:9"),
            ("::1", "[::1]:7533"),
            ("[0:0::1]", "[::1]:7533"),
            ("[FD00::1]:80", "[fd00::1]:80"),
        ] {
            assert_eq!(normalize(given).unwrap(), normal);
        }
        for bad in ["", ":7533", "a:0", "a:b", "a b", "http://a", "0.0.0.0:7533", "a:70000"] {
            assert!(normalize(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_peers_must_list_each_node_once() {
        let good = options("B", "c:7533,b:7533,a").unwrap();
        assert_eq!(good.peers, ["a:7533", "b:7533", "c:7533"]);
        assert_eq!(good.listen.to_string(), "0.0.0.0:7533");
        assert_eq!(
            options("localhost:1", "localhost:1").unwrap().listen.to_string(),
            "127.0.0.1:1"
        );
        assert!(matches!(options("a", "b,c"), Err(ConfigError::NotAPeer(_))));
        assert!(matches!(options("a", "a,b,A:7533"), Err(ConfigError::Duplicate(_))));
        assert!(matches!(options("a", "a,b,c,d,e,f,g,h,i,j"), Err(ConfigError::TooMany(10))));
    }
}
