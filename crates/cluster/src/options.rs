//! The settings of a node.

use crate::error::ConfigError;
use crate::secret::Secret;
use courant::cluster::{SHARDS_MAX, Timers};
use courant::memory::default_or_part;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

const DEFAULT_PORT: u16 = 7533;
const DEFAULT_REPLICAS: u16 = 3;
/// The most nodes in a cluster.
pub(crate) const NODES_MAX: usize = 9;
/// The smallest part of a memory limit that a shard gets.
const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// A smaller limit on uncommitted bytes would slow down a single busy shard.
const IN_FLIGHT_BYTES_MIN: u64 = 4 << 20;
/// A shard's uncommitted batches take at most this part of the memory limit. Replication copies
/// each several times, and large copies fragment the heap.
const IN_FLIGHT_SHARES: u64 = 128;
/// The smallest part of the segment size that a shard gets.
pub(crate) const SEGMENT_BYTES_MIN: u64 = 8 << 20;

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
    /// The number of shards of a new cluster. A node of an existing one adopts a larger number.
    pub shards: u16,
    /// The number of replicas of each shard other than shard 0, which is on every node. It is fixed
    /// when the cluster forms, and has no effect with one shard.
    pub replicas: u16,
    /// The average time that a round of an election gets. The other timers of Raft scale with it.
    pub election_timeout: Duration,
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
        Ok(Self {
            address,
            listen,
            peers,
            secret,
            shards: 1,
            replicas: DEFAULT_REPLICAS,
            election_timeout: Duration::from_secs(1),
        })
    }

    /// Validates and sets the number of shards and of their replicas.
    pub fn with_shards(self, shards: u16, replicas: u16) -> Result<Self, ConfigError> {
        if !(1..=SHARDS_MAX).contains(&shards) {
            return Err(ConfigError::Shards(shards));
        }
        if ![3, 5].contains(&replicas) {
            return Err(ConfigError::Replicas(replicas));
        }
        Ok(Self { shards, replicas, ..self })
    }

    pub(crate) fn timers(&self) -> Timers {
        Timers::new(self.election_timeout)
    }

    pub(crate) fn is_sharded(&self) -> bool {
        self.shards > 1
    }

    /// Describes how the settings of another node or of a directory differ, if they do.
    pub(crate) fn difference(&self, shards: u32, replicas: u32) -> Option<Difference> {
        let differ = |key, theirs, ours: u16| {
            (theirs != u32::from(ours)).then_some(Difference { key, theirs, ours })
        };
        let of_replicas = differ("cluster.replicas", replicas, self.replicas);
        differ("cluster.shards", shards.max(1), self.shards)
            .or(of_replicas.filter(|_| self.is_sharded()))
    }

    /// Returns one shard's part of a node's options. Any node may have to lead all shards. The
    /// limits apply to the whole process, and are not divided.
    pub(crate) fn share(&self, mut node: courant::Options) -> courant::Options {
        let part = |bytes: u64, least| part_of(bytes, self.shards, least);
        let size =
            |bytes: usize, least| usize::try_from(part(bytes as u64, least)).unwrap_or(bytes);
        node.cache_bytes_max = size(node.cache_bytes_max, MEMORY_BYTES_MIN);
        let in_flight = default_or_part(node.in_flight_bytes_max as u64, IN_FLIGHT_SHARES);
        let in_flight = usize::try_from(in_flight).unwrap_or(node.in_flight_bytes_max);
        node.in_flight_bytes_max = size(in_flight, IN_FLIGHT_BYTES_MIN);
        node.outboxes_bytes_max = size(node.outboxes_bytes_max, MEMORY_BYTES_MIN);
        node.transient_bytes_max = size(node.transient_bytes_max, MEMORY_BYTES_MIN);
        node.chunk_bytes_max = part(node.chunk_bytes_max, MEMORY_BYTES_MIN);
        node.segment_bytes = part(node.segment_bytes, SEGMENT_BYTES_MIN);
        node
    }
}

/// A setting that must be equal on all nodes, but is not.
pub(crate) struct Difference {
    pub(crate) key: &'static str,
    pub(crate) theirs: u32,
    pub(crate) ours: u16,
}

/// Returns one shard's part of a size. It is at least `least`, unless the whole size is smaller.
pub(crate) fn part_of(bytes: u64, shards: u16, least: u64) -> u64 {
    (bytes / u64::from(shards)).max(least.min(bytes))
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
    fn shards_divide_the_memory_and_must_match() {
        let node = courant::Options { in_flight_bytes_max: 1 << 20, ..Default::default() };
        let one = options("a", "a").unwrap();
        let large = courant::Options { in_flight_bytes_max: usize::MAX, ..node.clone() };
        let in_flight_bytes = one.share(large).in_flight_bytes_max as u64;
        assert!(in_flight_bytes <= courant::memory::available_bytes() / IN_FLIGHT_SHARES);
        assert_eq!(format!("{:?}", one.share(node.clone())), format!("{node:?}"));
        assert!(one.difference(0, 0).is_none() && one.difference(1, 5).is_none());
        let four = one.clone().with_shards(4, 3).unwrap();
        let node = courant::Options { transient_bytes_max: 64 << 20, segment_bytes: 4096, ..node };
        let share = four.share(node);
        assert_eq!((share.transient_bytes_max, share.segment_bytes), (16 << 20, 4096));
        let key = |shards, replicas| four.difference(shards, replicas).map(|it| it.key);
        assert_eq!(
            [key(4, 3), key(0, 0), key(4, 5)],
            [None, Some("cluster.shards"), Some("cluster.replicas")]
        );
        for (shards, replicas) in [(0, 3), (17, 3), (2, 4)] {
            assert!(one.clone().with_shards(shards, replicas).is_err());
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
