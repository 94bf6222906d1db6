//! `courant demo`: runs a temporary broker with a shop that publishes and ships orders.

mod report;
mod shop;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use tokio::time::{sleep, timeout};

use self::report::Report;
use self::shop::Shop;
use crate::cli::folder_report::warn;
use crate::cli::temporary_broker::{FREE_PORT, TemporaryBroker};
use crate::config::{Environment, Settings};
use crate::platform;
use crate::quantity::parse_ms;
use crate::serve::signals::Signals;

const HELP: &str = "\
The broker listens only on loopback, and ignores configuration files and COURANT_
variables. It uses the default ports, except those that are taken. Its data is in a
temporary directory, which is deleted when the demo ends.

The demo publishes five orders a second to the queue \"orders\", and a worker ships
them. Some fail once and are retried. Order 1003 fails until it is dead-lettered,
and ships if you redrive it.

Examples:
  courant demo
  courant demo --free-ports --duration 10s --json
";

/// The variables that apply to a command in spite of its `--addr`.
const CLIENT_VARIABLES: [&str; 5] =
    ["COURANT_NAMESPACE", "COURANT_USER", "COURANT_TOKEN", "COURANT_TLS", "COURANT_CA"];

/// The longest time that the first orders may take.
const INTRODUCTION_TIME_MAX: Duration = Duration::from_secs(30);
/// The interval between checks for the broker's exit.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Run a temporary broker with example orders
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Demo {
    /// Exit this long after the first orders, such as 30s. By default, run until Ctrl-C
    #[arg(long = "duration", value_name = "DURATION", value_parser = parse_ms)]
    duration_ms: Option<u64>,

    /// Listen on free ports, even if the default ports are available
    #[arg(long)]
    free_ports: bool,

    /// Print one JSON object per event. The event `ready` has the addresses
    #[arg(long)]
    json: bool,
}

impl Demo {
    /// Runs until the time is over or a signal arrives.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut signals = Signals::listen()?;
        let report = Report { is_json: self.json };
        let mut broker = self.start_broker()?;
        report.started(&broker)?;
        let mut shop = Shop::open(broker.address("native"), report).await?;
        let outcome = tokio::select! {
            outcome = self.show(&mut shop, &mut broker, report) => outcome,
            () = signals.wait() => Ok(()),
        };
        let totals = shop.close();
        if broker.has_exited() {
            bail!("the demo's broker has stopped. {}", broker.log());
        }
        drop(broker);
        outcome.and_then(|()| report.ended(totals))
    }

    fn start_broker(&self) -> anyhow::Result<TemporaryBroker> {
        let start = |needs_free_port: &dyn Fn(u16) -> bool| {
            // The default drain would make Ctrl-C wait for the user's own consumers.
            let mut flags = vec!["--drain", "0ms"];
            for (flag, port) in default_ports() {
                if needs_free_port(port) {
                    flags.extend([flag, FREE_PORT]);
                }
            }
            TemporaryBroker::start(&std::env::temp_dir(), "demo", &flags)
        };
        // Another process can take a port after the check.
        if !self.free_ports
            && let Ok(broker) = start(&is_taken)
            && ["amqp", "mqtt", "http"].iter().all(|it| !broker.address(it).is_empty())
        {
            return Ok(broker);
        }
        start(&|_| true).context("cannot start the demo in the temporary directory (TMPDIR)")
    }

    async fn show(
        &self,
        shop: &mut Shop,
        broker: &mut TemporaryBroker,
        report: Report,
    ) -> anyhow::Result<()> {
        let introduced = tokio::select! {
            introduced = timeout(INTRODUCTION_TIME_MAX, shop.introduce()) => introduced,
            () = until(|| broker.has_exited()) => return Ok(()),
        };
        introduced.map_err(|_| anyhow!("the first orders are blocked.\n{}", broker.log()))??;
        report.ready(broker, self.duration_ms.is_none())?;
        let environment = Environment::read();
        for name in CLIENT_VARIABLES {
            if environment.get(name).is_some_and(|value| !value.is_empty()) {
                warn(&format!("{name} is set. Unset it before you run these commands"));
            }
        }
        // Without a reader, nobody would know that the demo is still running.
        let is_abandoned =
            || self.duration_ms.is_none() && platform::is_closed(std::io::stdout()) == Ok(true);
        tokio::select! {
            () = shop.trade() => {}
            () = until(|| broker.has_exited() || is_abandoned()) => {}
            () = sleep(self.duration_ms.map_or(Duration::MAX, Duration::from_millis)) => {}
        }
        Ok(())
    }
}

/// Waits until a condition holds.
async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        sleep(CHECK_EVERY).await;
    }
}

/// Returns the flag of each listener with its default port.
fn default_ports() -> impl Iterator<Item = (&'static str, u16)> {
    let Settings { native_address, amqp_address, mqtt_address, http_address, .. } =
        Settings::default();
    let addresses = [Some(native_address), amqp_address, mqtt_address, http_address];
    let listeners = ["--native", "--amqp", "--mqtt", "--http"].into_iter().zip(addresses);
    listeners.filter_map(|(flag, address)| Some((flag, address?.first.port())))
}

/// Returns true if another process uses the port on either loopback address.
fn is_taken(port: u16) -> bool {
    let hosts: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let is_in_use = |error: std::io::Error| error.kind() == ErrorKind::AddrInUse;
    // On macOS, binding succeeds even beside a listener on all addresses, and takes its clients.
    let is_served = |address| TcpStream::connect_timeout(&address, CHECK_EVERY).is_ok();
    let mut addresses = hosts.into_iter().map(|host| SocketAddr::new(host, port));
    addresses.any(|address| is_served(address) || TcpListener::bind(address).is_err_and(is_in_use))
}
