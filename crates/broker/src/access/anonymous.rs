//! Lets clients without credentials act as a user, on one listener and from listed networks.

use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use strum::IntoStaticStr;

use ipnet::IpNet;

/// A listener that can have an anonymous user. Its name is that of its configuration section.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum ListenerKind {
    /// The text and binary protocols.
    Native,
    /// AMQP 0-9-1.
    Amqp,
    /// MQTT, with or without TLS.
    Mqtt,
    /// HTTP, gRPC, and every protocol inside a WebSocket.
    Http,
}

impl ListenerKind {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The user that a listener's clients act as if they present no credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anonymous {
    /// The listener.
    pub listener: ListenerKind,
    /// The user's name. If there is no such user, nobody is admitted.
    pub user: String,
    /// The addresses of the clients that are admitted.
    pub networks: Networks,
}

/// Addresses and networks. They are parsed from a list such as `10.0.0.0/8, ::1`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Networks(Arc<[IpNet]>);

/// An entry in a list of networks is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or a network such as 10.0.0.0/8")]
pub struct InvalidNetwork(String);

impl FromStr for Networks {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let parse = |entry: &str| {
            let address = || entry.parse().map(|address: IpAddr| address.to_canonical().into());
            entry.parse().or_else(|_| address()).map_err(|_| InvalidNetwork(entry.to_owned()))
        };
        let entries = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        entries.map(parse).collect::<Result<_, _>>().map(Self)
    }
}

impl Networks {
    /// Returns true if the address is in one of the networks.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Returns the networks as sorted text.
    pub fn list(&self) -> Vec<String> {
        let mut list: Vec<_> = self.0.iter().map(IpNet::to_string).collect();
        list.sort();
        list
    }
}
