//! Runs the same workloads on Courant and on other brokers. See `docs/operations/performance.md`.
//!
//! Each round measures every broker once with every workload, one at a time. A broker is started
//! for its measurement and stopped afterward. Temporary load on the machine thus affects all
//! brokers.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use courant_bench::rivals::amqp::RABBITMQ;
use courant_bench::rivals::comparison::{CPU, Comparison, Measure, P50, P99};
use courant_bench::rivals::cost::Meter;
use courant_bench::rivals::durable::DurablePeer;
use courant_bench::rivals::ordinary::{self, Column, WORKLOADS};
use courant_bench::rivals::own::{Own, durable_load};
use courant_bench::rivals::peer::{PEERS, Peer};
use courant_bench::rivals::protocol::LivePeer;
use courant_bench::rivals::relay::{self, RELAY};
use courant_bench::rivals::server::{Server, binary};
use courant_bench::rivals::{chart, cluster, floor};
use courant_load::answered::AnsweredLoad;
use courant_load::courant::Door;
use courant_load::figure::float;
use courant_load::latency::LatencyLoad;
use courant_load::live::LiveLoad;
use courant_load::watch::Watch;
use courant_load::{answered, latency, live};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Live path, 16 bytes, 1 publisher, 1 subscriber
    Live,
    /// The same to 100 subscribers
    FanOut,
    /// The same from 100 publishers
    FanIn,
    /// Live path at 5,000 and 50,000 messages a second
    Latency,
    /// Durable queue, 256 bytes, 1,000 in flight: confirm, deliver, acknowledge
    Durable,
    /// Live path, 4 KiB, compared with a process that only relays the bytes
    #[value(name = "live-4k")]
    Live4k,
    /// Live path, 64 KiB, compared with the relay
    #[value(name = "live-64k")]
    Live64k,
    /// The same from a publisher that never waits, on Courant and the relay
    #[value(name = "flood-64k")]
    Flood64k,
    /// Live path, 16 bytes, from 100 publishers that never wait. Fails if Courant drops a message
    Flood,
    /// Durable queue, 64 KiB, 100 in flight, compared with rabbitmq-server
    #[value(name = "durable-64k")]
    Durable64k,
}

impl Workload {
    /// Returns the row name of a large-message workload, the broker whose CPU time the others are
    /// divided by, and the name of that ratio.
    fn baseline(self) -> Option<(&'static str, &'static str, Measure)> {
        match self {
            Workload::Live4k => Some((LIVE_4K, RELAY.name, OF_RELAY)),
            Workload::Live64k => Some((LIVE_64K, RELAY.name, OF_RELAY)),
            Workload::Flood64k => Some((FLOOD_64K, RELAY.name, OF_RELAY)),
            Workload::Durable64k => Some((DURABLE_64K, RABBITMQ.name, OF_RABBITMQ)),
            _ => None,
        }
    }
}

const LIVE: &str = "live 16 B, 1→1";
const FAN_OUT: &str = "live 16 B, 1→100";
const FLOOD: &str = "unthrottled 16 B, 100→1";
const FLOOD_64K: &str = "unthrottled 64 KiB, 1→1";
const DURABLE: &str = "durable 256 B";
const LIVE_4K: &str = "live 4 KiB, 1→1";
const LIVE_64K: &str = "live 64 KiB, 1→1";
const DURABLE_64K: &str = "durable 64 KiB";

/// Measure Courant and other brokers under the same load
#[derive(Debug, Parser)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
struct Arguments {
    /// The pipelined workloads. Without these and --ordinary, all of both kinds run
    workloads: Vec<Workload>,
    /// The workloads whose clients send one message and wait; all if none is named
    #[arg(long, num_args = 0..=1, value_delimiter = ',', value_parser = WORKLOADS.map(|it| it.0))]
    #[arg(conflicts_with_all = ["cluster", "grpc", "shards"])]
    ordinary: Option<Vec<String>>,
    /// Milliseconds to add to each sync
    #[arg(long, requires = "ordinary", conflicts_with = "workloads")]
    sync_delay_ms: Option<u64>,
    /// Count system calls, syncs, wakeups and thread changes in ordinary workloads, with perf
    #[arg(long)]
    counts: bool,
    /// Write an SVG chart of the CPU times
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cluster", "grpc", "shards"])]
    chart: Option<PathBuf>,
    /// How long each load lasts
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// How often each is run; the median and the range are shown
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The other brokers; all that are known if none is named
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    /// Compare clusters of three nodes: Courant, nats-server and rabbitmq-server
    #[arg(long, conflicts_with = "workloads")]
    cluster: bool,
    /// Measure only Courant
    #[arg(long, conflicts_with = "peers")]
    no_peers: bool,
    /// Compare Courant's gRPC streams with its AMQP listener, on a durable queue
    #[arg(long, conflicts_with_all = ["workloads", "cluster", "peers"])]
    grpc: bool,
    /// Compare the CPU time of Courant's nodes with 1 and 12 shards, and measure links
    #[arg(long, conflicts_with_all = ["workloads", "cluster", "peers", "grpc", "json"])]
    shards: bool,
    /// Another build of Courant. Its CPU time per message on three nodes with one shard is the unit
    #[arg(long, requires = "shards", value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// The numbers of shards to compare with the baseline
    #[arg(long, requires = "baseline", value_delimiter = ',', default_value = "1,3,6")]
    shard_counts: Vec<u16>,
    /// Where data folders are made: its file system is measured too
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
    /// Print JSON and no table
    #[arg(long)]
    json: bool,
}

fn main() -> Result<()> {
    if let [_, argument, port] = &std::env::args().collect::<Vec<_>>()[..]
        && argument == relay::ARGUMENT
    {
        return relay::serve(&std::net::TcpListener::bind(("127.0.0.1", port.parse()?))?);
    }
    if let [_, argument, protocol, port, directory] = &std::env::args().collect::<Vec<_>>()[..]
        && argument == floor::ARGUMENT
    {
        return floor::serve(protocol, port.parse()?, directory.as_ref());
    }
    let mut arguments = Arguments::parse();
    if arguments.cluster {
        return compare_clusters(&arguments);
    }
    if arguments.shards {
        let (time, rounds) = (Duration::from_secs_f64(arguments.seconds), arguments.rounds);
        let plan = cluster::shards::Plan { time, rounds, directory: &arguments.folder };
        let (counts, out) = (&arguments.shard_counts, &mut std::io::stdout());
        return match &arguments.baseline {
            Some(baseline) => cluster::shards::baseline::run(&plan, baseline, counts, out),
            None => cluster::shards::run(&plan, out),
        };
    }
    if arguments.grpc {
        let time = Duration::from_secs_f64(arguments.seconds);
        let comparison =
            courant_bench::rivals::grpc::compare(time, arguments.rounds, &arguments.folder)?;
        return report(&comparison, None, arguments.json, false);
    }
    if arguments.workloads.is_empty() && arguments.ordinary.is_none() {
        arguments.ordinary = Some(Vec::new());
        arguments.workloads = Workload::value_variants().to_vec();
    }
    if arguments.no_peers {
        let own = PEERS.iter().filter(|peer| peer.is_courant());
        arguments.peers = own.map(|peer| peer.protocol.name.to_owned()).collect();
    }
    for name in &arguments.peers {
        ensure!(PEERS.iter().any(|peer| peer.protocol.name == name), "no peer is called {name}");
    }
    let mut run = Run::new(arguments)?;
    for round in 0..run.arguments.rounds {
        eprintln!("round {} of {}", round + 1, run.arguments.rounds);
        run.round(round);
        run.ordinary_round(round);
    }
    run.remark_load(run.arguments.rounds);
    if let Some(path) = &run.arguments.chart {
        std::fs::write(path, run.chart())?;
    }
    let ordinary = run.arguments.ordinary.is_some().then_some(&run.ordinary.comparison);
    report(&run.comparison, ordinary, run.arguments.json, run.has_own_failed)
}

fn compare_clusters(arguments: &Arguments) -> Result<()> {
    let mut peers: Vec<&str> = arguments.peers.iter().map(String::as_str).collect();
    if peers.is_empty() && !arguments.no_peers {
        peers = cluster::RIVALS.to_vec();
    }
    let outcome = cluster::compare(&cluster::Plan {
        time: Duration::from_secs_f64(arguments.seconds),
        rounds: arguments.rounds,
        rivals: &peers,
        directory: &arguments.folder,
    })?;
    report(&outcome.comparison, None, arguments.json, outcome.has_own_failed)
}

/// Prints the results, and then fails if Courant could not complete a workload.
fn report(
    comparison: &Comparison,
    ordinary: Option<&Comparison>,
    is_json: bool,
    has_own_failed: bool,
) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if is_json {
        let mut json = comparison.json();
        json["ordinary"] = ordinary.map(Comparison::json).into();
        writeln!(out, "{json:#}")?;
    } else {
        if let Some(ordinary) = ordinary {
            writeln!(out, "{}", ordinary.table())?;
        }
        write!(out, "{}", comparison.table())?;
    }
    ensure!(!has_own_failed, "courant itself failed a workload");
    Ok(())
}

/// One that takes part.
#[derive(Clone, Copy)]
enum Broker {
    /// Ourselves, in one of our protocols.
    Own(Door),
    Peer(&'static Peer),
}

impl Broker {
    fn name(self) -> &'static str {
        match self {
            Broker::Own(Door::Text) => "courant",
            Broker::Own(Door::Binary) => "courant binary",
            Broker::Peer(peer) => peer.protocol.name,
        }
    }
}

struct Run {
    arguments: Arguments,
    brokers: Vec<Broker>,
    comparison: Comparison,
    ordinary: ordinary::Run,
    /// Each broker's CPU time per message in the current workload, in microseconds.
    spent: Vec<(usize, f64)>,
    has_own_failed: bool,
}

impl Run {
    fn new(arguments: Arguments) -> Result<Run> {
        let version = std::process::Command::new(binary()?).arg("--version").output()?;
        let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
        let mut brokers = vec![Broker::Own(Door::Text), Broker::Own(Door::Binary)];
        let named = brokers.iter().map(|own| (own.name().to_owned(), version.clone()));
        let mut names: Vec<_> = named.collect();
        for peer in PEERS {
            let name = peer.protocol.name.to_owned();
            let is_wanted =
                arguments.peers.is_empty() || arguments.peers.contains(&name) || name == RELAY.name;
            let version = match peer.is_installed() {
                _ if !is_wanted => "NOT measured: not asked for".to_owned(),
                false => "NOT measured: not installed".to_owned(),
                true => peer.version().unwrap_or_else(|error| format!("unknown: {error:#}")),
            };
            brokers.push(Broker::Peer(peer));
            names.push((name, version));
        }
        let comparison = Comparison::new(names);
        let columns = [
            ("courant", &*version),
            ("floor", "part of rivals"),
            ("peer", "rabbitmq-server for AMQP, mosquitto for MQTT, or else redis-server"),
        ];
        let ordinary = ordinary::Run {
            time: Duration::from_secs_f64(arguments.seconds),
            directory: arguments.folder.clone(),
            sync_delay: Duration::from_millis(arguments.sync_delay_ms.unwrap_or(0)),
            has_counts: arguments.counts,
            comparison: Comparison::new(columns.map(|it| (it.0.into(), it.1.into())).into()),
        };
        Ok(Run {
            arguments,
            brokers,
            comparison,
            ordinary,
            spent: Vec::new(),
            has_own_failed: false,
        })
    }

    /// Other work on the machine spoils figures: the reader must see it.
    fn remark_load(&mut self, round: usize) {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let load = load.split(' ').next().unwrap_or_default();
        self.comparison.remark(format!("load average before round {round}: {load}"));
    }

    /// Every workload on every broker.
    fn round(&mut self, round: usize) {
        self.remark_load(round);
        for workload in self.arguments.workloads.clone() {
            for at in 0..self.brokers.len() {
                if !self.takes_part(at, workload) {
                    continue;
                }
                if let Err(error) = self.measure(at, workload) {
                    let name = self.brokers[at].name();
                    self.has_own_failed |= matches!(self.brokers[at], Broker::Own(_));
                    self.comparison.remark(format!(
                        "NOT measured in round {round}: {name}, {workload:?}: {error:#}"
                    ));
                }
            }
            self.add_ratios(workload);
        }
    }

    fn ordinary_round(&mut self, round: usize) {
        let Some(names) = &self.arguments.ordinary else { return };
        let has = |all: &[String], name: &str| all.is_empty() || all.iter().any(|it| it == name);
        for workload in WORKLOADS.into_iter().filter(|it| has(names, it.0)) {
            let peer = has(&self.arguments.peers, ordinary::peer_of(workload.2));
            let mut columns = [Column::Courant, Column::Floor, Column::Peer];
            columns.rotate_left(round % 3);
            for column in columns.into_iter().filter(|it| peer || *it != Column::Peer) {
                if let Err(error) = self.ordinary.measure(workload, column) {
                    self.has_own_failed |= column == Column::Courant;
                    self.ordinary.comparison.remark(format!(
                        "NOT measured in round {round}: {column:?}, {}: {error:#}",
                        workload.0
                    ));
                }
            }
        }
    }

    fn chart(&self) -> String {
        let ordinary = WORKLOADS.map(|(_, title, protocol)| {
            let names = ["courant", "floor", ordinary::peer_of(protocol)].into_iter().enumerate();
            let median = |at| self.ordinary.comparison.median(at, title, CPU);
            (title, names.filter_map(|(at, name)| Some((name, median(at)?))).collect())
        });
        let pipelined = [DURABLE, LIVE, FAN_OUT, FLOOD_64K].map(|title| {
            let names = self.brokers.iter().map(|it| it.name()).enumerate();
            let median = |at| self.comparison.median(at, title, PER_CPU_SECOND);
            (title, names.filter_map(|(at, name)| Some((name, 1e6 / median(at)?))).collect())
        });
        chart::draw(&[
            ("One message at a time: CPU time per operation", ordinary.into()),
            ("Pipelined: CPU time per delivery", pipelined.into()),
        ])
    }

    /// Divides each broker's CPU time in this round by that of the workload's baseline.
    fn add_ratios(&mut self, workload: Workload) {
        let spent = std::mem::take(&mut self.spent);
        let Some((name, baseline, ratio)) = workload.baseline() else { return };
        let base = spent.iter().find(|(at, _)| self.brokers[*at].name() == baseline);
        for (at, us) in &spent {
            self.comparison.add(*at, name, CPU, *us);
            if let Some((_, base)) = base {
                self.comparison.add(*at, name, ratio, us / base);
            }
        }
    }

    fn takes_part(&self, at: usize, workload: Workload) -> bool {
        let wanted = &self.arguments.peers;
        let Broker::Peer(peer) = self.brokers[at] else { return true };
        if peer.protocol.name == RELAY.name {
            return matches!(workload, Workload::Live4k | Workload::Live64k | Workload::Flood64k);
        }
        if matches!(workload, Workload::Flood | Workload::Flood64k) {
            return false;
        }
        let is_wanted = wanted.is_empty() || wanted.iter().any(|name| name == peer.protocol.name);
        is_wanted && peer.is_installed()
    }

    fn start(&self, at: usize, is_durable: bool) -> Result<Server> {
        let folder = &self.arguments.folder;
        match self.brokers[at] {
            Broker::Own(_) => Server::start(&binary()?, folder),
            Broker::Peer(peer) => peer.start(folder, is_durable),
        }
    }

    fn measure(&mut self, at: usize, workload: Workload) -> Result<()> {
        let server =
            self.start(at, matches!(workload, Workload::Durable | Workload::Durable64k))?;
        let queue = durable_load(self.duration());
        let time = self.duration();
        let sized = |body_bytes| LiveLoad { body_bytes, ..LiveLoad::new(1, 1, time) };
        let flood =
            |publishers, bytes| LiveLoad { publishers, on_way_bytes: u64::MAX, ..sized(bytes) };
        match workload {
            Workload::Live => self.live(at, &server, LIVE, sized(16)),
            Workload::FanOut => self.live(at, &server, FAN_OUT, LiveLoad::new(1, 100, time)),
            Workload::FanIn => {
                self.live(at, &server, "live 16 B, 100→1", LiveLoad::new(100, 1, time))
            }
            Workload::Flood => self.live(at, &server, FLOOD, flood(100, 16)),
            Workload::Flood64k => self.live(at, &server, FLOOD_64K, flood(1, 64 << 10)),
            Workload::Latency => {
                self.latency(at, &server, ("latency at 5,000/s", 5_000))?;
                self.latency(at, &server, ("latency at 50,000/s", 50_000))
            }
            Workload::Durable => self.durable(at, &server, DURABLE, &queue),
            Workload::Live4k => self.live(at, &server, LIVE_4K, sized(4 << 10)),
            Workload::Live64k => self.live(at, &server, LIVE_64K, sized(64 << 10)),
            Workload::Durable64k => {
                let load = AnsweredLoad { body_bytes: 64 << 10, window: 100, ..queue };
                self.durable(at, &server, DURABLE_64K, &load)
            }
        }
    }

    fn live(
        &mut self,
        at: usize,
        server: &Server,
        name: &'static str,
        load: LiveLoad,
    ) -> Result<()> {
        let costs = match self.brokers[at] {
            Broker::Own(door) => Own::new(server, door)?.live(&load)?,
            Broker::Peer(peer) => {
                let (path, mut meter) = (LivePeer(server, &peer.protocol), Meter::new(server));
                let ran = live::run(&path, &load, &Watch::default(), &mut || meter.read())?;
                meter.costs(&ran)?
            }
        };
        let messages = float(costs.messages);
        if name == FLOOD {
            self.comparison.add(at, name, Measure { unit: "messages", ..rate("total") }, messages);
        }
        self.spent.push((at, float(costs.broker_ns) / messages / 1e3));
        self.comparison.add(at, name, RATE, messages / costs.seconds);
        self.comparison.add(at, name, PER_CPU_SECOND, messages / float(costs.broker_ns) * 1e9);
        Ok(())
    }

    fn latency(
        &mut self,
        at: usize,
        server: &Server,
        (name, rate): (&'static str, u64),
    ) -> Result<()> {
        let load = LatencyLoad { rate, body_bytes: 16, time: self.duration() };
        let (run, costs) = match self.brokers[at] {
            Broker::Own(door) => Own::new(server, door)?.latency(&load)?,
            Broker::Peer(peer) => {
                let (path, mut meter) = (LivePeer(server, &peer.protocol), Meter::new(server));
                let run = latency::run(&path, &load, &Watch::default(), &mut || meter.read())
                    .with_context(|| format!("at {rate} a second"))?;
                let costs = meter.costs(&run.ran)?;
                (run, costs)
            }
        };
        let us = |quantile: f64| float(run.latency_ns.value_at_quantile(quantile)) / 1e3;
        self.comparison.add(at, name, P50, us(0.5));
        self.comparison.add(at, name, P99, us(0.99));
        let spent = float(costs.broker_ns) / float(costs.messages) / 1e3;
        self.comparison.add(at, name, CPU, spent);
        Ok(())
    }

    fn durable(
        &mut self,
        at: usize,
        server: &Server,
        name: &'static str,
        load: &AnsweredLoad,
    ) -> Result<()> {
        let (run, costs) = match self.brokers[at] {
            Broker::Own(door) => Own::new(server, door)?.durable(load)?,
            Broker::Peer(peer) => {
                let kept = peer.durable.context("it keeps no messages in this protocol")?;
                let path = DurablePeer::new(server.address(), kept);
                let mut meter = Meter::new(server);
                let run = answered::run(&path, load, &Watch::default(), &mut || meter.read())?;
                let costs = meter.costs(&run.ran)?;
                (run, costs)
            }
        };
        let messages = float(costs.messages);
        self.spent.push((at, float(costs.broker_ns) / messages / 1e3));
        self.comparison.add(at, name, CONFIRMED, messages / run.published_seconds);
        self.comparison.add(at, name, RATE, messages / costs.seconds);
        self.comparison.add(at, name, PER_CPU_SECOND, messages / float(costs.broker_ns) * 1e9);
        Ok(())
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.arguments.seconds)
    }
}

const CONFIRMED: Measure = rate("confirmed");
const RATE: Measure = rate("delivered");
const PER_CPU_SECOND: Measure = rate("deliveries per CPU second");
const OF_RELAY: Measure = Measure::cost("CPU time ÷ relay's", "ratio", 2);
const OF_RABBITMQ: Measure = Measure::cost("CPU time ÷ RabbitMQ's", "ratio", 2);

const fn rate(name: &'static str) -> Measure {
    Measure { name, unit: "msg/s", decimals: 0, more_is_better: true }
}
