//! Starts and stops the broker and its listeners.
//!
//! The broker opens its data directory before any listener starts, so no client is accepted before
//! it can be served. At shutdown the listeners close first, so that everything promised to a client
//! is in the WAL when it is sealed. Each shutdown step has a timeout, and their total is less than
//! ten seconds unless `drain` is raised.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use courant::Broker;
use courant_protocols::otlp::Exporter;
use courant_protocols::{Certificate, Listening, amqp, http, mqtt, native};
use courant_wire::Limits;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::{Address, Settings};
use crate::serve::prepared::Prepared;

/// Where clients of a protocol look for it, in the clear and with TLS.
const PORTS: [(u16, u16); 2] = [(5672, 5671), (1883, 8883)];

/// How long sessions may go on with what they have begun.
const GRACE: Duration = Duration::from_secs(4);
/// What they have left for that, however long consumers were waited for.
const GRACE_MIN: Duration = Duration::from_secs(1);
/// How long the log may take to be written out and sealed.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(4);
/// How long a collector may take meanwhile for what is left to export.
const EXPORT_TIME_MAX: Duration = Duration::from_secs(2);

// What a door lets in, the broker takes: the wire's bounds are within the engine's.
const _: () = {
    let wire = Limits::DEFAULT;
    let message_bytes = wire.body_bytes_max + wire.headers_bytes_max;
    assert!(message_bytes <= courant::limits::MESSAGE_BYTES_MAX as usize);
    assert!(courant_wire::limits::NAME_BYTES_MAX == courant::limits::NAME_BYTES_MAX);
};

/// Where a broker listens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) native: SocketAddr,
    pub(crate) amqp: Option<SocketAddr>,
    pub(crate) mqtt: Option<SocketAddr>,
    pub(crate) http: Option<SocketAddr>,
}

/// A broker that serves.
pub(crate) struct Assembly {
    broker: Broker,
    native: Listening,
    amqp: Option<Listening>,
    mqtt: Option<Listening>,
    http: Option<Listening>,
    exporter: Option<Exporter>,
}

impl Assembly {
    /// Opens the data folder, which is made if it is not there, and listens.
    pub(crate) async fn start(settings: &Settings, prepared: Prepared) -> anyhow::Result<Self> {
        let (data, options) = (settings.data.as_path(), settings.broker());
        let Prepared { access, certificate, needed, export } = prepared;
        #[cfg(feature = "testing")]
        let opened = crate::serve::fail_point::open(data, options).await;
        #[cfg(not(feature = "testing"))]
        let opened = Broker::open(data, options).await;
        let broker =
            opened.with_context(|| format!("cannot open the data folder {}", data.display()))?;
        broker.set_live_wait(settings.limits_live_wait);
        broker.persistent().set_session_limits(settings.mqtt_session_limits());
        if !settings.access.users.is_empty() {
            broker.set_access(access);
        }
        let exporter = export.map(|(to, options)| Exporter::start(&broker, &to, &options));
        match listen(&broker, settings, certificate, &needed).await {
            Ok([native, amqp, mqtt, http]) => {
                let native = native.context("the native door is always open")?;
                Ok(Self { broker, native, amqp, mqtt, http, exporter })
            }
            Err(error) => {
                // The folder was opened for nothing; it is left as clean as it was.
                let _ = timeout(CLOSE_TIME_MAX, broker.close()).await;
                Err(error)
            }
        }
    }

    /// The broker.
    pub(crate) fn broker(&self) -> &Broker {
        &self.broker
    }

    /// All doors.
    pub(crate) fn doors(&self) -> impl Iterator<Item = &Listening> {
        std::iter::once(&self.native).chain(&self.amqp).chain(&self.mqtt).chain(&self.http)
    }

    /// Where the doors listen.
    pub(crate) fn addresses(&self) -> Addresses {
        let address = |door: &Option<Listening>| door.as_ref().map(Listening::local_addr);
        let (amqp, mqtt) = (address(&self.amqp), address(&self.mqtt));
        Addresses { native: self.native.local_addr(), amqp, mqtt, http: address(&self.http) }
    }

    /// Lets sessions finish, closes the doors, seals the log. `drained` is how long consumers were
    /// waited for before.
    pub(crate) async fn stop(self, drained: Duration) -> anyhow::Result<()> {
        let grace = GRACE.saturating_sub(drained).max(GRACE_MIN);
        let doors = std::iter::once(self.native).chain(self.amqp).chain(self.mqtt);
        let doors = doors.chain(self.http);
        let mut stopping = JoinSet::new();
        for door in doors {
            stopping.spawn(door.stop(grace));
        }
        if timeout(grace + Duration::from_secs(1), stopping.join_all()).await.is_err() {
            tracing::warn!("a door did not close in time");
        }
        let exported = async {
            if let Some(exporter) = self.exporter {
                exporter.stop(EXPORT_TIME_MAX).await;
            }
        };
        let (closed, ()) = tokio::join!(timeout(CLOSE_TIME_MAX, self.broker.close()), exported);
        match closed {
            Ok(closed) => closed.context("the data folder was not closed cleanly"),
            Err(_) => bail!("the data folder was not closed within {CLOSE_TIME_MAX:?}"),
        }
    }
}

/// Opens the doors: the native one, which there always is, and those for AMQP, MQTT and HTTP.
async fn listen(
    broker: &Broker,
    settings: &Settings,
    certificate: Option<Certificate>,
    needed: &[&str],
) -> anyhow::Result<[Option<Listening>; 4]> {
    let Address { first, others, .. } = &settings.native_address;
    let proxies = settings.trusted_proxies()?;
    let trust = |door: &Listening| door.set_trusted_proxies(proxies.clone());
    let native =
        native::listen(broker.clone(), settings.native(certificate.clone())).await.inspect(trust);
    let native = native.map_err(|error| describe(error, *first, "--native"))?;
    listen_also(&native, others, "--native").await?;
    let mut doors = [Some(native), None, None, None];
    if let Some(address) = &settings.amqp_address {
        let options = settings.amqp(address.first, certificate.clone());
        let has_certificate = options.common.certificate.is_some();
        let opened = amqp::listen(broker.clone(), options).await.inspect(trust);
        if has_certificate && let Ok(door) = &opened {
            listen_for_tls(door).await;
        }
        doors[1] =
            finish(opened, address, (("AMQP", "--amqp"), needed.contains(&"amqp.address"))).await?;
    }
    if let Some(address) = &settings.mqtt_address {
        let options = settings.mqtt(address.first, certificate.clone());
        let has_certificate = options.common.certificate.is_some();
        let opened = mqtt::listen(broker.clone(), options).await.inspect(trust);
        if has_certificate && let Ok(door) = &opened {
            listen_for_tls(door).await;
        }
        doors[2] =
            finish(opened, address, (("MQTT", "--mqtt"), needed.contains(&"mqtt.address"))).await?;
    }
    if let Some(address) = &settings.http_address {
        let options = settings.http(address.first, certificate);
        let others = ["courant", "amqp", "mqtt"].into_iter().zip(&doors);
        let others: Vec<_> =
            others.filter_map(|(name, door)| Some((name, door.as_ref()?))).collect();
        let opened = http::listen_behind_proxy(
            broker.clone(),
            options,
            settings.http_proxy.clone(),
            &others,
        )
        .await
        .inspect(trust);
        doors[3] =
            finish(opened, address, (("HTTP", "--http"), needed.contains(&"http.address"))).await?;
    }
    Ok(doors)
}

/// Clients that want TLS look for another port than the others, unless they are told one.
async fn listen_for_tls(door: &Listening) {
    let address = door.local_addr();
    let Some((_, port)) = PORTS.into_iter().find(|(plain, _)| *plain == address.port()) else {
        return;
    };
    let address = SocketAddr::new(address.ip(), port);
    match door.listen_also(address).await {
        Ok(()) => tracing::info!(%address, "the door listens there too, for TLS"),
        Err(error) => tracing::warn!(%address, %error, "TLS has the other port only"),
    }
}

/// Goes on without a door that nobody asked for, if its port is taken.
async fn finish(
    opened: std::io::Result<Listening>,
    Address { first, others, .. }: &Address,
    ((name, flag), is_needed): ((&str, &str), bool),
) -> anyhow::Result<Option<Listening>> {
    match opened.map_err(|error| describe(error, *first, flag)) {
        Ok(door) => {
            listen_also(&door, others, flag).await?;
            Ok(Some(door))
        }
        Err(error) if is_needed => Err(error),
        Err(error) => {
            tracing::warn!("no {name} door: {error:#}");
            Ok(None)
        }
    }
}

/// Opens a door on the other addresses of its name.
async fn listen_also(door: &Listening, others: &[SocketAddr], flag: &str) -> anyhow::Result<()> {
    for other in others {
        // A free port was found for the first one.
        let address = SocketAddr::new(other.ip(), door.local_addr().port());
        match door.listen_also(address).await {
            Ok(()) => tracing::info!(%address, "the door listens there too"),
            // `localhost` stands for ::1 on machines without IPv6 too.
            Err(error) if is_missing(&error) => {
                tracing::debug!(%address, "this machine does not have the address");
            }
            Err(error) => return Err(describe(error, address, flag)),
        }
    }
    Ok(())
}

/// Returns true if this machine does not have the address, or its whole family.
fn is_missing(error: &std::io::Error) -> bool {
    let no_family = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    error.kind() == ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(no_family)
}

fn describe(error: std::io::Error, address: SocketAddr, flag: &str) -> anyhow::Error {
    if error.kind() == ErrorKind::AddrInUse {
        anyhow!("cannot listen on {address}: another program, perhaps a broker, does; see {flag}")
    } else {
        anyhow!(error).context(format!("cannot listen on {address}"))
    }
}
