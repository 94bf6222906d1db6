//! The parts that all listeners share: the connection limit, the TLS certificate and shutdown.

use crate::net::descriptors::{Descriptor, Holder};
use crate::net::listener;
use crate::net::log::ConnectionLog;
use crate::net::options::NativeOptions;
use crate::net::proxy::TrustedProxies;
use crate::net::socket::Stream;
use crate::net::source::{CountedConnection, SourceCaps, Sources};
use crate::net::tls::Certificate;
use courant::{Broker, Refusal, Refused};
use derive_more::Deref;
use parking_lot::RwLock;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

const NO_CERTIFICATE: &str = "TLS is required, but no certificate is configured";
/// The most places of a listener that blocked publishers leave for other clients.
const RESERVE_MAX: usize = 64;

/// The settings and counters of a listener, which can outlive a broker.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The certificate as it is now, and whether TLS is required.
    tls: RwLock<(Option<Certificate>, bool)>,
    proxies: RwLock<TrustedProxies>,
    /// The addresses that require TLS in any case.
    tls_only: RwLock<Vec<SocketAddr>>,
    /// One permit a connection.
    pub(crate) permits: Arc<Semaphore>,
    connections_max: usize,
    descriptors: Arc<Holder>,
    /// The number of blocked publishers that should close, because others have used the reserve.
    wanted_places: AtomicUsize,
    /// Where connections come from.
    pub(crate) sources: Arc<Sources>,
    pub(crate) log: ConnectionLog,
}

/// A listener, with the signal that stops its connections.
#[derive(Debug, Clone, Deref)]
pub(crate) struct Port {
    #[deref(forward)]
    shared: Arc<Shared>,
    /// Becomes true when no more clients are accepted.
    stop: watch::Sender<bool>,
}

/// A listener together with the broker that serves its clients.
#[derive(Debug, Deref)]
pub(crate) struct Gate {
    pub(crate) broker: Broker,
    #[deref]
    port: Port,
}

impl Gate {
    /// Fails as [`Port::new`] does.
    pub(crate) fn new(broker: Broker, options: &NativeOptions) -> io::Result<Self> {
        Ok(Self::on(Port::new(options, broker.has_credentials())?, broker))
    }

    /// Returns the user for a client without credentials, if there is one. A trusted proxy's own
    /// address has none, because it could stand for any client.
    pub(crate) fn anonymous_user(
        &self,
        listener: courant::access::ListenerKind,
        source: IpAddr,
    ) -> Option<Arc<courant::Principal>> {
        self.broker.anonymous_user(listener, source).filter(|_| !self.is_trusted(source))
    }

    pub(crate) fn on(port: Port, broker: Broker) -> Self {
        if let Some(certificate) = port.tls().0 {
            broker.set_certificate_expiry(certificate.expires_at());
        }
        Self { broker, port }
    }
}

impl Port {
    /// Rejects unsafe or impossible options: a public address without users, or required TLS
    /// without a certificate.
    pub(crate) fn new(options: &NativeOptions, has_credentials: bool) -> io::Result<Self> {
        if !options.address.ip().is_loopback() && !has_credentials {
            let text = "a broker without users can listen only on a loopback address. Use \
                        127.0.0.1, or add a user";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        let tls = (options.certificate.clone(), options.tls_required);
        if tls.1 && tls.0.is_none() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, NO_CERTIFICATE));
        }
        let shared = Shared {
            tls: RwLock::new(tls),
            proxies: RwLock::default(),
            tls_only: RwLock::default(),
            permits: Arc::new(Semaphore::new(options.connections_max)),
            connections_max: options.connections_max,
            descriptors: Arc::default(),
            wanted_places: AtomicUsize::new(0),
            sources: Arc::new(Sources::new(options.per_source)),
            log: ConnectionLog::default(),
        };
        Ok(Self { shared: Arc::new(shared), stop: watch::Sender::new(false) })
    }

    /// Returns the same listener with another stop signal, such as the end of a leadership term.
    pub(crate) fn until(&self, stop: &watch::Sender<bool>) -> Self {
        Self { shared: Arc::clone(&self.shared), stop: stop.clone() }
    }

    /// Counts a connection that did not arrive at the listener's own socket.
    pub(crate) fn admit(&self, source: IpAddr) -> Result<CountedConnection, Refusal> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        self.request_place();
        let permit = permit.map_err(|_| Refusal::TooManyConnections)?;
        Ok(self.sources.admit(source.into())?.holding(permit, None))
    }

    /// Counts a socket toward the limits of the listener and the process.
    pub(crate) fn admit_socket(&self) -> Option<(OwnedSemaphorePermit, Descriptor)> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        let admitted = permit.and_then(|permit| Some((permit, self.descriptors.take()?)));
        self.request_place();
        admitted
    }

    /// Returns the number of clients that can still connect.
    pub(super) fn free_places(&self) -> usize {
        let sockets = usize::try_from(self.descriptors.headroom()).unwrap_or(0);
        self.permits.available_permits().min(sockets)
    }

    /// Returns how many places of the reserve are in use. The reserve is a tenth of all places.
    fn used_reserve(&self) -> usize {
        let free = self.free_places();
        let all = self.connections_max - self.permits.available_permits() + free;
        (all / 10).clamp(1, RESERVE_MAX).saturating_sub(free)
    }

    /// Asks one blocked publisher to close if a new client has needed the reserve.
    fn request_place(&self) {
        let used = self.used_reserve();
        let add = |count: usize| Some((count + 1).min(used));
        let _ = self.wanted_places.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    /// Returns true if a blocked publisher should close, so that consumers can connect.
    pub(super) fn wants_place(&self) -> bool {
        self.wanted_places.load(Ordering::Relaxed) > 0 && self.used_reserve() > 0
    }

    /// Takes one such request. If there was one, the caller has to close.
    pub(super) fn take_place_request(&self) -> bool {
        let take = |count: usize| count.checked_sub(1);
        self.wanted_places.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// The certificate as it is now, and whether TLS is required.
    pub(crate) fn tls(&self) -> (Option<Certificate>, bool) {
        self.tls.read().clone()
    }

    /// Returns true if a connection has arrived at an address that accepts only TLS.
    pub(crate) fn is_tls_only(&self, stream: &tokio::net::TcpStream) -> bool {
        self.tls_only.read().iter().any(|it| {
            let local = stream.local_addr().unwrap_or(*it);
            local.port() == it.port() && (it.ip().is_unspecified() || local.ip() == it.ip())
        })
    }

    /// Returns true if a peer may state the address of its client.
    pub(crate) fn is_trusted(&self, peer: IpAddr) -> bool {
        self.proxies.read().contains(peer)
    }

    /// Returns true once the listener has been stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Is ready when nobody is let in any more.
    pub(crate) async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(|is_stopped| *is_stopped).await;
    }

    /// Waits until the port has stopped, and then for the grace period.
    pub(crate) async fn stopped_for(&self, grace: Duration) {
        self.stopped().await;
        tokio::time::sleep(grace).await;
    }
}

/// A task's work.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What a door does with its connections.
pub(crate) trait Serve: Send + Sync + 'static {
    /// Returns the listener.
    fn port(&self) -> &Port;

    /// Returns the broker, unless it changes with the leader of a cluster.
    fn broker(&self) -> Option<&Broker> {
        None
    }

    /// Serves a connection until it ends.
    fn serve(self: Arc<Self>, stream: Stream, source: IpAddr, counted: CountedConnection) -> Work;

    /// Returns the response for a client that is rejected before anything is read from it. It is
    /// empty by default, because AMQP and MQTT have no error that can precede the handshake.
    fn refusal(&self, _refused: &Refused) -> Vec<u8> {
        Vec::new()
    }
}

/// A door that accepts connections.
#[derive(derive_more::Debug)]
pub struct Listening {
    #[debug(skip)]
    door: Arc<dyn Serve>,
    address: SocketAddr,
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

    /// Creates a listener that has no socket.
    #[cfg(feature = "testing")]
    pub(crate) fn unbound(door: Arc<dyn Serve>) -> Self {
        Self { door, address: SocketAddr::from(([127, 0, 0, 1], 0)) }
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

    /// Adds an address on which a native, AMQP or MQTT listener accepts only TLS, and returns it
    /// with its port.
    ///
    /// # Errors
    /// If the address is in use, or does not belong to this machine.
    pub fn listen_tls_only(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        let listener = listener::bind(address)?;
        let address = listener.local_addr()?;
        self.door.port().tls_only.write().push(address);
        listener::start(listener, Arc::clone(&self.door));
        Ok(address)
    }

    /// Shows new connections another certificate, or none; those that are there go on with theirs.
    ///
    /// # Errors
    /// If TLS would be required and impossible; nothing is changed then.
    pub fn set_tls(&self, certificate: Option<Certificate>, is_required: bool) -> io::Result<()> {
        if is_required && certificate.is_none() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, NO_CERTIFICATE));
        }
        if let Some(broker) = self.door.broker() {
            broker.set_certificate_expiry(certificate.as_ref().and_then(Certificate::expires_at));
        }
        *self.door.port().tls.write() = (certificate, is_required);
        Ok(())
    }

    /// Sets the addresses whose PROXY protocol headers, and `X-Forwarded-*` headers over HTTP, are
    /// believed. By default there are none.
    pub fn set_trusted_proxies(&self, proxies: TrustedProxies) {
        *self.door.port().proxies.write() = proxies;
    }

    /// Lets sources have so many connections from now on; those that are there stay.
    pub fn set_source_caps(&self, caps: SourceCaps) {
        self.door.port().sources.set_caps(caps);
    }

    /// Stops accepting, lets what was published be confirmed, closes the broker's sessions, and
    /// waits for the connections to end, at most so long.
    pub async fn stop(self, grace: Duration) {
        let gate = self.door.port();
        gate.stop.send_replace(true);
        if let Some(broker) = self.door.broker() {
            broker.drain(grace / 2).await;
            broker.end_sessions();
        }
        let all = u32::try_from(gate.connections_max).unwrap_or(u32::MAX);
        let _ = tokio::time::timeout(grace, gate.permits.acquire_many(all)).await;
    }
}
