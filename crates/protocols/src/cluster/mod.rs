//! The listeners of a cluster node. They outlive its brokers, each of which runs for one term.
//!
//! Clients are served on the node's [`Home`], so that they survive a leader change. A node without
//! one forwards them: `forwarding.rs` has native, AMQP and MQTT, and `http/node.rs` has HTTP.
//!
//! This module is a part of the `courant` binary, and may change in any release.

mod forwarding;
#[cfg(feature = "testing")]
mod piped;

use crate::amqp::AmqpOptions;
use crate::clock::ahead;
use crate::http::compat::rabbitmq::Listener;
use crate::http::node::NodeListener;
use crate::http::{HttpOptions, ProxyOptions};
use crate::mqtt::MqttOptions;
use crate::net::acceptor::{Gate, Listening, Port, Serve, Work};
use crate::net::door::Door;
use crate::net::handshake::{secure, within};
use crate::net::linger;
use crate::net::log::{End, Stranger};
use crate::net::options::NativeOptions;
use crate::net::relay::Current;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::CountedConnection;
use crate::udp::{self, UdpListener, UdpOptions};
use crate::{amqp, mqtt, native};
use courant::cluster::{Cluster, Home, Logins, Origin, Tunnel};
use courant::{Broker, Refused};
use forwarding::Way;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

#[cfg(feature = "testing")]
pub use piped::PipedListeners;

/// The time allowed for sending the error to a client that no leader has accepted.
const REJECT_WITHIN: Duration = Duration::from_secs(2);

/// All listeners of a node.
pub struct Listeners {
    cluster: Arc<dyn Cluster>,
    logins: Arc<Logins>,
    home: Option<Home>,
    /// The listeners other than HTTP, each with its port number.
    streams: Mutex<Vec<(Arc<StreamListener>, u16)>>,
    http: OnceLock<Arc<NodeListener>>,
    udp: OnceLock<Arc<UdpListener>>,
    /// Stops the adapters of each shard's current term.
    ended: Mutex<BTreeMap<u16, watch::Sender<bool>>>,
}

impl Listeners {
    /// Creates a node's listeners, of which none is open yet.
    pub fn new(cluster: Arc<dyn Cluster>, logins: Arc<Logins>) -> Self {
        let (home, streams, http, udp, ended) = Default::default();
        Self { cluster, logins, home, streams, http, udp, ended }
    }

    /// Makes the listeners that open afterward serve their clients on a home, if they can.
    pub fn set_home(&mut self, home: Home) {
        self.home = Some(home);
    }

    /// Opens the native listener.
    pub async fn native(&self, options: NativeOptions) -> io::Result<Listening> {
        self.listen(Protocol::Native, options).await
    }

    /// Opens the AMQP listener.
    pub async fn amqp(&self, options: AmqpOptions) -> io::Result<Listening> {
        let AmqpOptions { address, common, says_courant } = options;
        self.listen(Protocol::Amqp { says_courant }, NativeOptions { address, ..common }).await
    }

    /// Opens the MQTT listener.
    pub async fn mqtt(
        &self,
        MqttOptions { address, common }: MqttOptions,
    ) -> io::Result<Listening> {
        self.listen(Protocol::Mqtt, NativeOptions { address, ..common }).await
    }

    /// Opens the HTTP listener.
    pub async fn http(&self, options: HttpOptions, proxy: ProxyOptions) -> io::Result<Listening> {
        let (address, cluster) = (options.address, Arc::clone(&self.cluster));
        let others = self.streams.lock().iter().map(|(it, port)| it.describe(*port)).collect();
        let mut listener =
            NodeListener::new(cluster, Arc::clone(&self.logins), options, proxy, others)?;
        if let Some(home) = &self.home {
            let on_home = |(it, port): &(Arc<StreamListener>, u16)| {
                Some((it.describe(*port), Arc::clone(&it.home.as_ref()?.1)))
            };
            listener.set_home(home, self.streams.lock().iter().filter_map(on_home).collect());
        }
        let listener = Arc::new(listener);
        let listening = Listening::begin(Arc::clone(&listener) as Arc<dyn Serve>, address).await?;
        let _ = self.http.set(listener);
        Ok(listening)
    }

    /// Opens the UDP listener.
    pub fn udp(&self, options: UdpOptions) -> io::Result<Arc<UdpListener>> {
        let cluster = Some(Arc::clone(&self.cluster));
        let listener = Arc::new(UdpListener::bind(options, cluster, self.home.clone())?);
        let _ = self.udp.set(Arc::clone(&listener));
        Ok(listener)
    }

    async fn listen(&self, protocol: Protocol, options: NativeOptions) -> io::Result<Listening> {
        let address = options.address;
        let listener = self.stream_listener(protocol, options).await?;
        let listening = Listening::begin(Arc::clone(&listener) as Arc<dyn Serve>, address).await?;
        self.streams.lock().push((listener, listening.local_addr().port()));
        Ok(listening)
    }

    async fn stream_listener(
        &self,
        protocol: Protocol,
        options: NativeOptions,
    ) -> io::Result<Arc<StreamListener>> {
        let port = Port::new(&options, self.logins.has_credentials())?;
        let (cluster, current) = (Arc::clone(&self.cluster), Current::default());
        let mut home = None;
        if let Some(it) = &self.home {
            let adapter = protocol.adapter(port.clone(), it.broker().clone(), &options).await;
            home = Some((it.clone(), adapter));
        }
        Ok(Arc::new(StreamListener { protocol, port, options, cluster, current, home }))
    }

    /// Serves clients with the broker of a shard's new term.
    pub async fn start(&self, shard: u16, broker: Broker) {
        let (ended, streams) = (watch::Sender::new(false), self.streams.lock().clone());
        self.ended.lock().insert(shard, ended.clone());
        let mut adapters = Vec::new();
        for (listener, port) in streams {
            if listener.protocol.fixed_shard().is_some_and(|fixed| fixed != shard) {
                continue;
            }
            let (until, options) = (listener.port.until(&ended), &listener.options);
            let adapter = listener.protocol.adapter(until, broker.clone(), options).await;
            listener.current.set(shard, Some(Arc::clone(&adapter)));
            adapters.push((listener.describe(port), adapter));
        }
        self.udp.get().inspect(|udp| udp.set_broker(shard, Some(broker.clone())));
        if let Some(http) = self.http.get() {
            http.start(shard, broker, &ended, adapters);
        }
    }

    /// Stops passing clients to a shard's current broker, which then has to end their sessions.
    pub fn stop(&self, shard: u16) {
        self.streams.lock().iter().for_each(|(listener, _)| listener.current.set(shard, None));
        self.http.get().inspect(|http| http.stop(shard));
        self.udp.get().inspect(|udp| udp.set_broker(shard, None));
        if let Some(ended) = self.ended.lock().remove(&shard) {
            ended.send_replace(true);
        }
    }

    /// Serves a client of another node. Returns `None` without a broker or a matching listener.
    pub fn accept(&self, shard: u16, origin: Origin) -> Option<Tunnel> {
        if origin.protocol == "http" {
            return self.http.get()?.accept(shard, &origin);
        }
        if origin.protocol == udp::PROTOCOL {
            return self.udp.get()?.accept();
        }
        let is_it = |(it, _): &&(Arc<StreamListener>, u16)| it.protocol.name() == origin.protocol;
        let adapter = self.streams.lock().iter().find(is_it)?.0.current.get(shard)?;
        Some(forwarding::accept(adapter, origin))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Native,
    Amqp { says_courant: bool },
    Mqtt,
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Self::Native => "courant",
            Self::Amqp { .. } => "amqp",
            Self::Mqtt => "mqtt",
        }
    }

    async fn adapter(self, port: Port, broker: Broker, options: &NativeOptions) -> Arc<dyn Serve> {
        let is_home = broker.is_home();
        let door = Door::behind(Gate::on(port, broker), options);
        match self {
            Self::Native => Arc::new(door),
            Self::Amqp { says_courant } => amqp::adapter(door, says_courant),
            Self::Mqtt if is_home => mqtt::home_adapter(door),
            Self::Mqtt => mqtt::adapter(door).await,
        }
    }

    /// Returns the shard that serves all connections, or `None` if any shard can.
    fn fixed_shard(self) -> Option<u16> {
        (self == Self::Mqtt).then_some(0)
    }
}

/// The listener of a protocol other than HTTP and UDP.
struct StreamListener {
    protocol: Protocol,
    port: Port,
    options: NativeOptions,
    cluster: Arc<dyn Cluster>,
    current: Current<dyn Serve>,
    /// The node's home, and the adapter on it.
    home: Option<(Home, Arc<dyn Serve>)>,
}

impl Serve for StreamListener {
    fn port(&self) -> &Port {
        &self.port
    }

    fn serve(self: Arc<Self>, stream: Stream, source: IpAddr, counted: CountedConnection) -> Work {
        let adapter = match &self.home {
            Some((home, adapter)) => home.is_connected().then(|| Arc::clone(adapter)),
            None => self.current.in_turn(),
        };
        match adapter {
            Some(adapter) => adapter.serve(stream, source, counted),
            None => Box::pin(async move { self.await_leader(stream, source, counted).await }),
        }
    }

    fn refusal(&self, refused: &Refused) -> Vec<u8> {
        let mut line = Vec::new();
        if self.protocol == Protocol::Native {
            native::text::write_error(&mut line, refused, native::text::Token::default());
        }
        line
    }
}

impl StreamListener {
    fn describe(&self, number: u16) -> Listener {
        Listener::new(self.protocol.name(), number, &self.port)
    }

    /// Finds the place for a client. Waits a few seconds if there is no leader.
    async fn route(&self, origin: &Origin) -> Result<Way, Refused> {
        if let Some((home, adapter)) = &self.home
            && home.is_usable().await?
        {
            return Ok(Way::Adapter(Arc::clone(adapter)));
        }
        Way::of(self.cluster.connect(self.protocol.fixed_shard(), origin).await?, &self.current)
    }

    async fn await_leader(&self, stream: Stream, source: IpAddr, mut counted: CountedConnection) {
        let Some((mut reader, writer)) = self.secure(stream, source).await else { return };
        let (is_tls, certified) = (matches!(writer, Writer::Tls(_)), writer.certified());
        let origin =
            Origin { protocol: self.protocol.name().to_owned(), source, is_tls, certified };
        let route = tokio::select! {
            route = self.route(&origin) => route,
            () = self.port.stopped() => return,
        };
        let refused: Refused = match route {
            Ok(Way::Leader(tunnel)) => {
                // The leader limits the connections that have not logged in.
                counted.set_logged_in();
                return forwarding::relay(reader, writer, tunnel, &self.port).await;
            }
            Ok(Way::Adapter(adapter)) => {
                let stream = Stream::Secured(Box::new((reader, writer)));
                return adapter.serve(stream, source, counted).await;
            }
            Err(refused) => refused,
        };
        let stranger = Stranger { source, user: None, client_id: None };
        self.port.log.refused_because(stranger, refused.refusal, Some(&refused.sentence));
        let reject = async {
            match self.protocol {
                Protocol::Native => native::handshake::reject(&mut reader, &writer, &refused).await,
                Protocol::Amqp { .. } => amqp::reject(&writer, &refused).await,
                Protocol::Mqtt => mqtt::handshake::reject(&mut reader, &writer, &refused).await,
            }
        };
        let _ = within(ahead(REJECT_WITHIN), &self.port, reject).await;
        linger::close(&mut reader, &writer, End::Refused(refused.refusal)).await;
    }

    /// Waits for the client's first bytes, and runs the TLS handshake if it wants one.
    async fn secure(&self, stream: Stream, source: IpAddr) -> Option<(Reader, Writer)> {
        let deadline = ahead(self.options.handshake_within);
        if self.protocol == Protocol::Native {
            return native::handshake::begin(stream, deadline, (&self.port, source)).await;
        }
        secure(stream, source, deadline, &self.port).await.ok()
    }
}
