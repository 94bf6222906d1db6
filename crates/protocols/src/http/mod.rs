//! The HTTP listener: the REST API, gRPC, WebSocket, server-sent events, metrics and dashboard.
//!
//! A request passes through `serve.rs` (the connection), `guard.rs` (host and origin checks),
//! `rate.rs` and `caller.rs` (authentication) to its route. `problem.rs` maps errors to statuses.
//! `v1/` has Courant's routes, which `openapi.rs` describes, and `compat/` has those of other
//! brokers. `grpc/` has the gRPC service, and `tunnel.rs` carries the other protocols over a
//! WebSocket. In a cluster, `node.rs` accepts the connections, and `node_place.rs` chooses whether
//! the node's home or a leader serves a request.

mod annotations;
mod caller;
pub(crate) mod compat;
mod dashboard;
mod denial;
mod erased;
mod forwarded;
mod grpc;
mod guard;
mod health;
mod input;
mod json;
mod mailbox;
mod memory;
mod message;
mod metrics;
pub(crate) mod node;
mod node_metrics;
mod node_place;
mod node_routes;
mod openapi;
mod owned;
mod problem;
mod properties;
mod rate;
mod request_headers;
mod router;
mod schema;
mod serve;
mod socket;
mod tags;
mod tunnel;
pub(crate) mod v1;
mod warning;

pub use router::router;

use crate::net::acceptor::{Gate, Listening, Serve};
use crate::net::options::NativeOptions;
use crate::net::source::SourceCaps;
use crate::net::tls::Certificate;
use compat::rabbitmq::Listener;
use courant::Broker;
use serve::Door;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// The options of the HTTP listener.
#[derive(Debug, Clone, smart_default::SmartDefault)]
pub struct HttpOptions {
    /// The address to listen on.
    #[default(SocketAddr::from(([127, 0, 0, 1], 7531)))]
    pub address: SocketAddr,
    /// The maximum number of open connections.
    #[default(16_384)]
    pub connections_max: usize,
    /// The connection limits for one source address.
    pub per_source: SourceCaps,
    /// The TLS certificate. Without one, TLS connections are rejected.
    pub certificate: Option<Certificate>,
    /// Whether plaintext connections are rejected.
    pub tls_required: bool,
    /// The host names that clients may use, in addition to IP addresses and `localhost`. `*` allows
    /// any name. If the list is empty and users are configured, any name is allowed.
    pub hosts: Vec<String>,
    /// The origins, such as `https://example.com`, whose pages may send requests from a browser.
    /// `*` allows any origin. The broker's own pages are always allowed.
    pub origins: Vec<String>,
    /// The maximum number of requests per second from one source address, excluding health checks.
    /// 0 means no limit.
    pub requests_per_second: u64,
}

/// Settings for an HTTP listener behind a reverse proxy or a load balancer.
#[derive(Debug, Clone, PartialEq, Eq, smart_default::SmartDefault)]
#[non_exhaustive]
pub struct ProxyOptions {
    /// A path prefix such as `/mq` under which all routes are also served. Empty means none.
    pub base_path: String,
    /// How long a connection may be idle. Keep it above the idle timeout of the load balancer.
    #[default(std::time::Duration::from_secs(75))]
    pub idle_timeout: std::time::Duration,
    /// The most concurrent requests on one HTTP/2 connection, from 1 to 8,000.
    #[default(1024)]
    pub streams_max: u64,
}

/// Starts the HTTP listener.
///
/// # Errors
/// Fails if the address is in use, or if it is not a loopback address and no users are configured.
pub async fn listen(broker: Broker, options: HttpOptions) -> io::Result<Listening> {
    listen_beside(broker, options, &[]).await
}

/// Like [`listen`], with the broker's other listeners and their protocols. The management API
/// reports their ports, and browsers can reach each at its name: `/courant`, `/amqp` and `/mqtt`.
///
/// # Errors
/// As [`listen`].
pub async fn listen_beside(
    broker: Broker,
    options: HttpOptions,
    others: &[(&'static str, &Listening)],
) -> io::Result<Listening> {
    listen_behind_proxy(broker, options, ProxyOptions::default(), others).await
}

/// Like [`listen_beside`], with the settings for a reverse proxy.
///
/// # Errors
/// As [`listen`].
pub async fn listen_behind_proxy(
    broker: Broker,
    options: HttpOptions,
    proxy: ProxyOptions,
    others: &[(&'static str, &Listening)],
) -> io::Result<Listening> {
    let gate = Gate::new(broker, &options.listener())?;
    let others = others.iter().map(|(protocol, it)| {
        (Listener::new(protocol, it.local_addr().port(), it.door().port()), it.door())
    });
    let adapter = Door::new(gate, &options, proxy, others.collect());
    Listening::begin(Arc::new(adapter), options.address).await
}

/// The other listeners of a broker, with the adapters that serve their WebSocket tunnels.
pub(crate) type Others = Vec<(Listener, Arc<dyn Serve>)>;

impl HttpOptions {
    /// Returns the options that HTTP has in common with the other listeners.
    fn listener(&self) -> NativeOptions {
        let Self { address, connections_max, per_source, tls_required, .. } = *self;
        let (certificate, default) = (self.certificate.clone(), NativeOptions::default());
        NativeOptions { address, connections_max, per_source, certificate, tls_required, ..default }
    }

    fn guards(&self) -> (guard::Allowed, rate::Rate) {
        let allowed = guard::Allowed { hosts: self.hosts.clone(), origins: self.origins.clone() };
        (allowed, rate::Rate::new(self.requests_per_second))
    }
}

impl ProxyOptions {
    /// Returns the base path with a leading slash and no trailing one, or nothing.
    fn prefix(&self) -> String {
        let base = self.base_path.trim_matches('/');
        if base.is_empty() { String::new() } else { format!("/{base}") }
    }
}
