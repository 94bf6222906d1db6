//! The parts that all listeners share: the connection limit, the TLS certificate and shutdown.

use crate::net::listener;
use crate::net::log::ConnectionLog;
use crate::net::proxy::TrustedProxies;
use crate::net::socket::Stream;
use crate::net::source::{CountedConnection, SourceCaps, Sources};
use crate::net::tls::Certificate;
use crate::refusal::Refused;
use courant::Broker;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

const NO_CERTIFICATE: &str = "TLS is required, but no certificate is configured";

/// Options that every door has.
#[derive(Debug, Clone)]
pub(crate) struct GateOptions {
    pub(crate) address: SocketAddr,
    pub(crate) connections_max: usize,
    pub(crate) per_source: SourceCaps,
    pub(crate) certificate: Option<Certificate>,
    pub(crate) tls_required: bool,
}

/// What the connections of a door share, whatever its protocol.
#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) broker: Broker,
    /// The certificate as it is now, and whether TLS is required.
    tls: RwLock<(Option<Certificate>, bool)>,
    proxies: RwLock<TrustedProxies>,
    /// One permit a connection.
    pub(crate) permits: Arc<Semaphore>,
    connections_max: usize,
    /// Where connections come from.
    pub(crate) sources: Arc<Sources>,
    pub(crate) log: ConnectionLog,
    /// Becomes true when nobody is let in any more.
    stop: watch::Sender<bool>,
}

impl Gate {
    /// Refuses options that cannot be: an address for others without users, TLS without a
    /// certificate.
    pub(crate) fn new(broker: Broker, options: &GateOptions) -> io::Result<Self> {
        if !options.address.ip().is_loopback() && !broker.has_credentials() {
            let text = "a broker without users can listen only on a loopback address. Use \
                        127.0.0.1, or add a user";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        let tls = (options.certificate.clone(), options.tls_required);
        if tls.1 && tls.0.is_none() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, NO_CERTIFICATE));
        }
        if let Some(certificate) = &tls.0 {
            broker.set_certificate_expiry(certificate.expires_at());
        }
        Ok(Self {
            broker,
            tls: RwLock::new(tls),
            proxies: RwLock::default(),
            permits: Arc::new(Semaphore::new(options.connections_max)),
            connections_max: options.connections_max,
            sources: Arc::new(Sources::new(options.per_source)),
            log: ConnectionLog::default(),
            stop: watch::Sender::new(false),
        })
    }

    /// The certificate as it is now, and whether TLS is required.
    pub(crate) fn tls(&self) -> (Option<Certificate>, bool) {
        self.tls.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns true if a peer may state the address of its client.
    pub(crate) fn is_trusted(&self, peer: IpAddr) -> bool {
        self.proxies.read().unwrap_or_else(PoisonError::into_inner).contains(peer)
    }

    /// Returns true once the listener has been stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Is ready when nobody is let in any more.
    pub(crate) async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(|is_stopped| *is_stopped).await;
    }
}

/// A task's work.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What a door does with its connections.
pub(crate) trait Serve: Send + Sync + 'static {
    /// What it shares with other doors.
    fn gate(&self) -> &Gate;

    /// Serves a connection until it ends.
    fn serve(self: Arc<Self>, stream: Stream, source: IpAddr, counted: CountedConnection) -> Work;

    /// What a client is told that is not let in, before anything is read from it.
    fn refusal(&self, refused: &Refused) -> Vec<u8>;
}

/// A door that accepts connections.
pub struct Listening {
    door: Arc<dyn Serve>,
    address: SocketAddr,
}

impl std::fmt::Debug for Listening {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listening").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Listening {
    /// Opens a door.
    #[expect(clippy::unused_async, reason = "its callers are public async functions")]
    pub(crate) async fn begin(door: Arc<dyn Serve>, address: SocketAddr) -> io::Result<Self> {
        let listener = listener::bind(address)?;
        let address = listener.local_addr()?;
        listener::start(listener, Arc::clone(&door));
        Ok(Self { door, address })
    }

    /// What serves its connections.
    pub(crate) fn door(&self) -> Arc<dyn Serve> {
        Arc::clone(&self.door)
    }

    /// Where it listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections at another address too: everything else is shared.
    ///
    /// # Errors
    /// If the address is taken, or is none of this machine.
    #[expect(clippy::unused_async, reason = "existing programs await it")]
    pub async fn listen_also(&self, address: SocketAddr) -> io::Result<()> {
        listener::start(listener::bind(address)?, Arc::clone(&self.door));
        Ok(())
    }

    /// Shows new connections another certificate, or none; those that are there go on with theirs.
    ///
    /// # Errors
    /// If TLS would be required and impossible; nothing is changed then.
    pub fn set_tls(&self, certificate: Option<Certificate>, is_required: bool) -> io::Result<()> {
        if is_required && certificate.is_none() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, NO_CERTIFICATE));
        }
        self.door
            .gate()
            .broker
            .set_certificate_expiry(certificate.as_ref().and_then(Certificate::expires_at));
        let tls = &self.door.gate().tls;
        *tls.write().unwrap_or_else(PoisonError::into_inner) = (certificate, is_required);
        Ok(())
    }

    /// Sets the addresses whose PROXY protocol headers, and `X-Forwarded-*` headers over HTTP, are
    /// believed. By default there are none.
    pub fn set_trusted_proxies(&self, proxies: TrustedProxies) {
        *self.door.gate().proxies.write().unwrap_or_else(PoisonError::into_inner) = proxies;
    }

    /// Lets sources have so many connections from now on; those that are there stay.
    pub fn set_source_caps(&self, caps: SourceCaps) {
        self.door.gate().sources.set_caps(caps);
    }

    /// Stops accepting, lets what was published be confirmed, closes the broker's sessions, and
    /// waits for the connections to end, at most so long.
    pub async fn stop(self, grace: Duration) {
        let gate = self.door.gate();
        gate.stop.send_replace(true);
        gate.broker.drain(grace / 2).await;
        gate.broker.end_sessions();
        let all = u32::try_from(gate.connections_max).unwrap_or(u32::MAX);
        let _ = tokio::time::timeout(grace, gate.permits.acquire_many(all)).await;
    }
}
