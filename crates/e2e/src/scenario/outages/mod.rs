//! Tests the client library while its broker fails repeatedly. The test never reconnects manually.
//!
//! Publishers send numbered messages to a topic and a queue. Each consumer has its own durable
//! subscription to the topic, and all of them share the queue. Half of the clients connect
//! directly, and the others through a proxy. In each round, one of these faults occurs at a seeded
//! time:
//!
//! - The broker is paused for a while (SIGSTOP).
//! - The proxy cuts its connections in the middle of a frame.
//! - The proxy stops forwarding, if the clients have enough time to notice.
//!
//! At the end of each round, the broker is killed and restarted on the same port. When the time is
//! up, the publishers wait for their last confirms, and every message must have arrived. See
//! `oracle.rs`.

mod consumer;
mod oracle;
mod proxy;
mod publisher;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use courant_client::{Client, Event, Options};
use indicatif::ProgressBar;
use rustix::process::Signal;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::figures::Figures;
use crate::random::Random;
use crate::scenario::outages::oracle::Oracle;
use crate::scenario::outages::proxy::{Proxy, ProxyFault};
use crate::server::{Launch, Server};
use crate::watch::{Watch, wait_until};

const TOPIC: &str = "numbers";
const QUEUE: &str = "work";

/// How long the last confirms and the last messages may take: a client gives up a silent connection
/// after half a minute.
const END_WITHIN: Duration = Duration::from_mins(2);
/// A broker stands still for so long at most.
const STOPPED_MS_MAX: u64 = 800;
/// The time that has to be left for a silence: the clients need half of it.
const SILENCE: Duration = Duration::from_mins(1);
/// Memory of all clients and of the oracle that is no page of a file.
const CLIENTS_BYTES_MAX: u64 = 192 << 20;
/// The same of the broker.
const BROKER_BYTES_MAX: u64 = 256 << 20;
/// Ports that no system gives to outgoing connections: a client that looks for a broker that is
/// gone must not find itself. Clusters use those from 20,000.
const PORTS: (u64, u64) = (10_000, 19_999);

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// How long the broker fails
    #[arg(long, default_value_t = 300)]
    pub seconds: u64,
    /// Milliseconds from one kill to the next
    #[arg(long, default_value_t = 2000)]
    #[arg(value_parser = clap::value_parser!(u64).range(100..))]
    pub round_ms: u64,
    /// Clients that publish
    #[arg(long, default_value_t = 4)]
    pub publishers: usize,
    /// Clients that consume
    #[arg(long, default_value_t = 4)]
    pub consumers: usize,
    /// Messages of each publisher per second, to the topic and to the queue
    #[arg(long, default_value_t = 2000)]
    pub rate: u64,
    /// Chooses the faults, their instants, and the messages
    #[arg(long, default_value_t = u64::from(std::process::id()))]
    pub seed: u64,
}

/// What was done to the broker and its connections.
#[derive(Debug, Default)]
struct Faults {
    kills: u64,
    stops: u64,
    cuts: u64,
    silences: u64,
}

/// What one client was told beside its messages.
#[derive(Debug, Default)]
struct ClientEvents {
    disconnects: u64,
    refused: Vec<String>,
    /// The longest time without a connection.
    away: Duration,
}

/// A client and its listener.
struct Connected {
    client: Client,
    told: JoinHandle<ClientEvents>,
}

/// Does all of it in the data directory `data`.
pub fn run(plan: &Plan, data: &Path, progress: &ProgressBar) -> Result<Figures> {
    let mut random = Random::new(plan.seed);
    let address = free_address(&mut random)?;
    let launch = Launch::new(data)?.native(&address.to_string());
    let mut server = launch.start()?;
    let watch = Watch::start(std::process::id());
    let runtime = Runtime::new()?;
    let proxy = runtime.block_on(Proxy::start(address))?;
    let oracle = Arc::new(Oracle::new(plan.publishers, plan.consumers));

    let connect = |index: usize| {
        let address = if index.is_multiple_of(2) { address } else { proxy.address() };
        runtime.block_on(connect(address))
    };
    let consumers: Vec<_> = (0..plan.consumers).map(connect).collect::<Result<_>>()?;
    let publishers: Vec<_> = (0..plan.publishers).map(connect).collect::<Result<_>>()?;
    let consuming = runtime.block_on(consumer::start(&consumers, &oracle, plan.seed))?;
    let is_over = Arc::new(AtomicBool::new(false));
    let publishing: Vec<_> = (0..)
        .zip(&publishers)
        .map(|(index, of)| {
            let client = of.client.clone();
            runtime.spawn(publisher::run(client, index, *plan, Arc::clone(&is_over)))
        })
        .collect();

    let (faults, memory) =
        fail(plan, &launch, &mut server, &proxy, &mut random, &oracle, progress)?;
    is_over.store(true, SeqCst);
    progress.set_message("the last confirms");
    let sent = runtime.block_on(publisher::sent(publishing, END_WITHIN))?;
    progress.set_message("the last messages");
    let came = wait_until(END_WITHIN, || oracle.has_all(&sent) || oracle.is_wrong());
    let is_good = came.is_some() && !oracle.is_wrong();
    let emptied = is_good.then(|| wait_until(END_WITHIN, || is_empty(&runtime, &consumers)));
    for task in consuming {
        task.abort();
    }
    let told = runtime.block_on(end(publishers.into_iter().chain(consumers)))?;
    ensure!(server.is_alive(), "the broker is gone:\n{}", server.stderr());
    let clients = watch.take_peak().anonymous;
    server.stop()?;
    progress.finish_and_clear();

    let mut figures = Figures::default();
    show_faults(&faults, &told, &mut figures);
    let disconnects = told.iter().take(plan.publishers).map(|told| told.disconnects).sum();
    oracle.show(&sent, disconnects, &mut figures);
    let is_left = emptied.flatten().is_none();
    figures.count("messages were left in the end", u64::from(is_left), Some(0));
    figures.bytes("anonymous memory, all clients (most)", clients, Some(CLIENTS_BYTES_MAX));
    figures.bytes("anonymous memory, broker (most)", memory, Some(BROKER_BYTES_MAX));
    Ok(figures)
}

/// A port of this machine that is free, and stays so while the broker is gone.
fn free_address(random: &mut Random) -> Result<SocketAddr> {
    for _ in 0..100 {
        let port = u16::try_from(random.between(PORTS.0, PORTS.1))?;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if TcpListener::bind(address).is_ok() {
            return Ok(address);
        }
    }
    bail!("no port between {} and {} is free", PORTS.0, PORTS.1)
}

async fn connect(address: SocketAddr) -> Result<Connected> {
    let client = Client::connect(Options::new(address.to_string())).await?;
    let mut events = client.events();
    let told = tokio::spawn(async move {
        let (mut told, mut since) = (ClientEvents::default(), None);
        while let Some(event) = events.next().await {
            match event {
                Event::Disconnected { .. } => {
                    told.disconnects += 1;
                    since = Some(Instant::now());
                }
                Event::Connected => {
                    let away = since.take().map(|since| since.elapsed());
                    told.away = told.away.max(away.unwrap_or_default());
                }
                Event::Blocked { .. } | Event::Unblocked => {}
                other => told.refused.push(format!("{other:?}")),
            }
        }
        told
    });
    Ok(Connected { client, told })
}

/// Rounds of faults until the time is over; the most memory that a broker took.
fn fail(
    plan: &Plan,
    launch: &Launch,
    server: &mut Server,
    proxy: &Proxy,
    random: &mut Random,
    oracle: &Oracle,
    progress: &ProgressBar,
) -> Result<(Faults, u64)> {
    let (started, mut faults, mut memory) = (Instant::now(), Faults::default(), 0);
    progress.set_length(plan.seconds);
    let (time, round_ms) = (Duration::from_secs(plan.seconds), plan.round_ms);
    while started.elapsed() < time && !oracle.is_wrong() {
        let watch = Watch::start(server.pid());
        let end = Instant::now() + Duration::from_millis(round_ms);
        std::thread::sleep(Duration::from_millis(random.between(round_ms / 10, round_ms / 2)));
        let left = time.saturating_sub(started.elapsed());
        match random.below(6) {
            0 | 1 => {
                faults.stops += 1;
                server.signal(Signal::STOP)?;
                let stopped = random.between(1, STOPPED_MS_MAX.min(round_ms / 2));
                std::thread::sleep(Duration::from_millis(stopped));
                server.signal(Signal::CONT)?;
            }
            2 | 3 => {
                faults.cuts += 1;
                proxy.make(ProxyFault::Cut);
            }
            4 if left > SILENCE => {
                faults.silences += 1;
                proxy.make(ProxyFault::Silence);
            }
            _ => {}
        }
        std::thread::sleep(end.saturating_duration_since(Instant::now()));
        memory = watch.take_peak().anonymous.max(memory);
        faults.kills += 1;
        ensure!(server.is_alive(), "the broker ended by itself:\n{}", server.stderr());
        server.signal(Signal::KILL)?;
        ensure!(server.wait_end(END_WITHIN), "the broker survives a kill");
        *server = launch.start().context("after a kill")?;
        progress.set_position(started.elapsed().as_secs());
    }
    Ok((faults, memory))
}

/// Returns true if no queue has a message any more, open ones included.
fn is_empty(runtime: &Runtime, clients: &[Connected]) -> bool {
    let Some(first) = clients.first() else { return true };
    let Ok(listed) = runtime.block_on(first.client.command("LIST queues")) else { return false };
    let is_empty = |item: &String| {
        let has = |field| item.split(' ').any(|word| word == field);
        has("ready:0") && has("open:0")
    };
    !listed.items.is_empty() && listed.items.iter().all(is_empty)
}

/// Closes all clients; what they were told.
async fn end(clients: impl Iterator<Item = Connected>) -> Result<Vec<ClientEvents>> {
    let mut all = Vec::new();
    for Connected { client, told } in clients {
        ensure!(client.close().await, "a client does not end in order");
        all.push(tokio::time::timeout(END_WITHIN, told).await??);
    }
    Ok(all)
}

fn show_faults(faults: &Faults, told: &[ClientEvents], figures: &mut Figures) {
    figures.count("kills", faults.kills, None);
    figures.count("stops", faults.stops, None);
    figures.count("cuts in a frame", faults.cuts, None);
    figures.count("silences", faults.silences, None);
    let disconnects = told.iter().map(|told| told.disconnects);
    figures.count("disconnects of all clients", disconnects.clone().sum(), None);
    let unaware = disconnects.filter(|count| *count == 0).count() as u64;
    figures.count("clients that were never disconnected", unaware, Some(0));
    let away = told.iter().map(|told| told.away).max().unwrap_or_default();
    figures.time("longest time without a connection", away, None);
    let refused: Vec<_> = told.iter().flat_map(|told| &told.refused).collect();
    for refused in refused.iter().take(10) {
        eprintln!("a client was told: {refused}");
    }
    figures.count("refusals that nobody waited for", refused.len() as u64, Some(0));
}
