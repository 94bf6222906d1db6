//! The interfaces between a node's listeners and its Raft code, which do not know each other.

use super::status::ClusterStatus;
use crate::access::{Access, Authenticator, Credentials};
use crate::broker::Broker;
use crate::clock::Stopwatch;
use crate::error::{OpenError, Refused};
use bytes::Bytes;
use courant_engine::{Principal, Refusal};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender};

/// The future of a trait method.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Describes a client whose connection is forwarded to the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The listener that the client connected to: `courant`, `amqp`, `mqtt` or `http`.
    pub protocol: String,
    /// The client's address.
    pub source: IpAddr,
    /// Whether the client uses TLS.
    pub is_tls: bool,
    /// The name in the client's certificate.
    pub certified: Option<String>,
}

/// The client's end of a forwarded connection. Dropping a half closes that direction.
#[derive(Debug)]
pub struct Tunnel {
    /// Takes the bytes that the client has sent.
    pub requests: Sender<Bytes>,
    /// Returns the bytes for the client.
    pub responses: Receiver<Bytes>,
}

/// The way to the leader.
#[derive(Debug)]
pub enum Route {
    /// This node is the leader.
    Local,
    /// Another node has accepted the connection.
    Remote(Tunnel),
}

/// The cluster, as the listeners see it.
pub trait Cluster: Send + Sync {
    /// Connects a client to the leader. Waits a few seconds if there is none.
    fn connect<'a>(&'a self, origin: &'a Origin) -> Boxed<'a, Result<Route, Refused>>;

    /// Returns the status as this node sees it.
    fn status(&self) -> ClusterStatus;

    /// Returns the reason why this node should not receive clients, if there is one.
    fn unready(&self) -> Option<String>;

    /// Returns the reason why this node has to be restarted, if there is one.
    fn failure(&self) -> Option<String>;

    /// Makes the node with this address or ID the leader.
    fn lead<'a>(&'a self, node: &'a str) -> Boxed<'a, Result<(), Refused>>;

    /// Removes the node with this address or ID from the cluster.
    fn remove<'a>(&'a self, node: &'a str) -> Boxed<'a, Result<(), Refused>>;
}

/// The listeners, as the cluster sees them.
pub trait Frontend: Send + Sync {
    /// Starts to serve clients with the broker of a new leadership term.
    fn start(&self, broker: Broker) -> Boxed<'_, ()>;

    /// Stops passing clients to the current broker.
    fn stop(&self);

    /// Serves a client of another node. Returns `None` if no broker is running.
    fn accept(&self, origin: Origin) -> Option<Tunnel>;
}

/// Authenticates the requests that a node serves without a broker.
#[derive(Debug)]
pub struct Logins {
    authenticator: Authenticator,
    started: Stopwatch,
}

impl Logins {
    /// Creates an authenticator without users.
    pub fn new() -> Result<Self, OpenError> {
        let authenticator = Authenticator::new().map_err(|_| OpenError::Randomness)?;
        Ok(Self { authenticator, started: Stopwatch::start() })
    }

    /// Replaces all users and roles.
    pub fn set_access(&self, access: Access) {
        self.authenticator.replace(Arc::new(access));
    }

    /// Returns true if any credentials are configured.
    pub fn has_credentials(&self) -> bool {
        !self.authenticator.access().is_empty()
    }

    /// Authenticates a client, as [`Broker::login`] does.
    pub async fn login(
        &self,
        credentials: &Credentials<'_>,
        source: IpAddr,
    ) -> Result<Arc<Principal>, Refusal> {
        self.authenticator.login(credentials, source, || self.started.passed_ms()).await
    }
}
