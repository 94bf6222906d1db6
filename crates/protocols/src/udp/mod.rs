//! Publishing over UDP, as specified in `docs/reference/protocols/udp.md`.
//!
//! A thread reads the socket and never waits for the broker (`receive.rs`). It passes batches of
//! valid commands to a task, which publishes them (`publish.rs`). A cluster node does that on its
//! home, and sends only its counts to a leader (`forward.rs`). A node without a home publishes
//! through one of the shards that it leads, or else forwards the messages too. The listener never
//! sends a datagram.

mod counters;
mod forward;
mod platform;
mod publish;
mod receive;
mod uncommitted;

use crate::net::proxy::TrustedProxies;
use counters::{Cause, Counters};
use courant::Broker;
use courant::cluster::{Cluster, Home, Tunnel};
use courant::tasks;
use forward::Forwarder;
use publish::Publisher;
use receive::Batch;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// The most batches that wait to be published.
const BATCHES_MAX: usize = 256;
/// How long the waiting batches may still be published at shutdown.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The protocol's name in metrics and logs, and between the nodes of a cluster.
pub const PROTOCOL: &str = "udp";

/// IP addresses and networks, parsed from text such as `10.0.0.0/8, ::1`.
pub type Networks = TrustedProxies;

/// The options of the UDP listener.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct UdpOptions {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The user whose permissions apply. It is required if the broker has users.
    pub user: Option<String>,
    /// The namespace in which messages are published.
    pub namespace: String,
    /// The sources from which datagrams are accepted. The default is loopback.
    pub from: Networks,
    /// The most datagrams per second, or 0 for no limit.
    pub rate: u64,
}

impl UdpOptions {
    /// The default value of [`Self::from`].
    pub const LOOPBACK: [&str; 2] = ["127.0.0.0/8", "::1"];

    /// Returns the defaults for a listener on `address`.
    pub fn new(address: SocketAddr) -> Self {
        let from = Self::LOOPBACK.join(",").parse().unwrap_or_default();
        Self { address, user: None, namespace: "/".to_owned(), from, rate: 0 }
    }
}

/// A running UDP listener.
#[derive(Debug)]
pub struct UdpListener {
    shared: Arc<Shared>,
    publishing: JoinHandle<()>,
    /// Closed when the publishing task has ended.
    running: watch::Sender<()>,
    led: Mutex<Led>,
}

/// The brokers of the shards that the node leads.
#[derive(Debug, Default)]
struct Led {
    brokers: BTreeMap<u16, Broker>,
    /// The shard whose broker publishes. It changes only when its term ends.
    home: Option<u16>,
}

#[derive(Debug)]
struct Shared {
    options: UdpOptions,
    counters: Arc<Counters>,
    /// Whether the listener belongs to a cluster node.
    is_node: bool,
    /// Ends the thread that reads the socket.
    is_stopping: AtomicBool,
    /// A cluster node has a broker only while it leads a shard.
    broker: watch::Sender<Option<Broker>>,
}

/// Publishes the datagrams that arrive on a port. Requires a tokio runtime.
pub fn listen(broker: Broker, options: UdpOptions) -> io::Result<UdpListener> {
    let listener = UdpListener::bind(options, None, None)?;
    listener.set_broker(0, Some(broker));
    Ok(listener)
}

impl UdpListener {
    /// Opens the socket without a broker.
    pub(crate) fn bind(
        mut options: UdpOptions,
        cluster: Option<Arc<dyn Cluster>>,
        home: Option<Home>,
    ) -> io::Result<Self> {
        let socket = receive::bind(options.address)?;
        options.address = socket.local_addr()?;
        let counters = Arc::new(Counters::new(&options, &socket));
        let (is_node, broker) = (cluster.is_some(), watch::Sender::new(None));
        let shared =
            Arc::new(Shared { options, counters, is_node, is_stopping: false.into(), broker });
        let (batches, waiting) = mpsc::channel(BATCHES_MAX);
        let reader = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("courant-udp".to_owned());
        thread.spawn(move || receive::run(socket, reader, &batches))?;
        let (running, is_running) = watch::channel(());
        let delivering = deliver(waiting, Arc::clone(&shared), cluster, home);
        let publishing = tasks::spawn(async move {
            delivering.await;
            drop(is_running);
        });
        Ok(Self { shared, publishing, running, led: Mutex::default() })
    }

    /// Sets or removes the broker of a shard.
    pub(crate) fn set_broker(&self, shard: u16, broker: Option<Broker>) {
        let mut led = self.led.lock().unwrap_or_else(PoisonError::into_inner);
        match broker {
            Some(broker) => led.brokers.insert(shard, broker),
            None => led.brokers.remove(&shard),
        };
        if led.home.is_some_and(|home| home != shard) {
            return;
        }
        let (home, broker) =
            led.brokers.first_key_value().map(|(at, it)| (*at, it.clone())).unzip();
        led.home = home;
        if let Some(broker) = &broker {
            broker.components().register(&self.shared.counters);
        }
        self.shared.broker.send_replace(broker);
    }

    /// Publishes what another node has received. Returns `None` without a broker.
    pub(crate) fn accept(&self) -> Option<Tunnel> {
        forward::accept(&self.shared)
    }

    /// Returns the address of the socket.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.options.address
    }

    /// Closes the socket, and publishes what has been read from it.
    pub async fn stop(&self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        let _ = tokio::time::timeout(STOP_GRACE, self.running.closed()).await;
        self.publishing.abort();
        *self.led.lock().unwrap_or_else(PoisonError::into_inner) = Led::default();
        self.shared.broker.send_replace(None);
        self.shared.counters.log();
    }
}

impl Drop for UdpListener {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.publishing.abort();
    }
}

/// Publishes or forwards each batch, in order.
async fn deliver(
    mut batches: mpsc::Receiver<Batch>,
    shared: Arc<Shared>,
    cluster: Option<Arc<dyn Cluster>>,
    home: Option<Home>,
) {
    let mut brokers = shared.broker.subscribe();
    let mut forwarder = cluster.map(|cluster| Forwarder::new(cluster, &shared));
    let (mut publisher, mut on_home) = (None, home.as_ref().map(|it| Publisher::on(it, &shared)));
    brokers.mark_changed();
    loop {
        let following = forwarder.as_mut().filter(|_| publisher.is_none());
        let batch = tokio::select! {
            biased;
            _ = brokers.changed() => {
                publisher = Publisher::current(&shared, false);
                forwarder.iter_mut().for_each(Forwarder::disconnect);
                continue;
            }
            is_due = Forwarder::is_report_due(following) => {
                if let Some(forwarder) = forwarder.as_mut().filter(|_| is_due) {
                    forwarder.report().await;
                }
                continue;
            }
            () = Publisher::next_commit(publisher.as_mut()) => continue,
            () = Publisher::next_commit(on_home.as_mut()) => continue,
            batch = batches.recv() => batch,
        };
        let Some(batch) = batch else { break };
        if let Some((home, on_home)) = home.as_ref().zip(on_home.as_mut()) {
            match home.is_usable().await {
                Ok(true) => {
                    on_home.publish(&batch.commands).await;
                    continue;
                }
                Ok(false) => {}
                Err(_) => {
                    // The others have waited for as long.
                    let more = std::iter::from_fn(|| batches.try_recv().ok()).take(BATCHES_MAX);
                    let count = batch.messages + more.map(|it| it.messages).sum::<u64>();
                    shared.counters.dropped(Cause::NoLeader, count, String::new);
                    continue;
                }
            }
        }
        if publisher.is_none()
            && let Some(forwarder) = &mut forwarder
            && forwarder.send(&batch).await
        {
            continue;
        }
        // This node may have become the leader while the batch waited for one.
        publisher = publisher.or_else(|| Publisher::current(&shared, false));
        match &mut publisher {
            Some(publisher) => publisher.publish(&batch.commands).await,
            None => shared.counters.dropped(Cause::NoLeader, batch.messages, String::new),
        }
    }
    for publisher in publisher.iter_mut().chain(&mut on_home) {
        publisher.all_commits().await;
    }
}
