//! Runs the same workloads on Courant and on other brokers. See `docs/operations/performance.md`.
//!
//! Each round measures every broker once with every workload, one at a time. A broker is started
//! for its measurement and stopped afterward. Temporary load on the machine thus affects all
//! brokers.

mod run;

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use courant_bench::rivals::comparison::Comparison;
use courant_bench::rivals::ordinary::WORKLOADS;
use courant_bench::rivals::peer::PEERS;
use courant_bench::rivals::{cluster, floor, relay};

use run::Run;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Live path, 16 bytes, 1 publisher, 1 subscriber
    Live,
    /// Live path, 16 bytes, 1 publisher, 100 subscribers
    FanOut,
    /// Live path, 16 bytes, 100 publishers, 1 subscriber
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
    /// Live path, 64 KiB, from a publisher that never waits, on Courant and the relay
    #[value(name = "flood-64k")]
    Flood64k,
    /// Live path, 16 bytes, from 100 publishers that never wait. Fails if Courant drops a message
    Flood,
    /// Durable queue, 64 KiB, 100 in flight, compared with rabbitmq-server
    #[value(name = "durable-64k")]
    Durable64k,
}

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
    #[arg(long, conflicts_with_all = ["workloads", "grpc", "shards"])]
    sync_delay_ms: Option<u64>,
    /// Count system calls, syncs, wakeups and thread changes with perf, except in pipelined loads
    /// on one node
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
    /// Compare clusters of three nodes with these loads, or with all
    #[arg(long, num_args = 0..=1, value_delimiter = ',', conflicts_with = "workloads")]
    cluster: Option<Vec<cluster::Load>>,
    /// Measure only Courant
    #[arg(long, conflicts_with = "peers")]
    no_peers: bool,
    /// Compare Courant's gRPC streams with its AMQP listener, on a durable queue
    #[arg(long, conflicts_with_all = ["workloads", "cluster", "peers"])]
    grpc: bool,
    /// Compare the CPU time of Courant's nodes with 1 and 12 shards, and measure links
    #[arg(long, conflicts_with_all = ["workloads", "cluster", "peers", "grpc", "json"])]
    shards: bool,
    /// Another build of Courant, which --cluster and --shards compare this one with
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// The numbers of shards to compare with the baseline
    #[arg(long, requires = "baseline", value_delimiter = ',', default_value = "1,3,6")]
    shard_counts: Vec<u16>,
    /// The parent of the data directories. Its file system affects the results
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
    if let Some(loads) = &arguments.cluster {
        return compare_clusters(&arguments, loads);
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

fn compare_clusters(arguments: &Arguments, loads: &[cluster::Load]) -> Result<()> {
    let mut peers: Vec<&str> = arguments.peers.iter().map(String::as_str).collect();
    if peers.is_empty() && !arguments.no_peers {
        peers = cluster::RIVALS.to_vec();
    }
    let outcome = cluster::compare(&cluster::Plan {
        time: Duration::from_secs_f64(arguments.seconds),
        rounds: arguments.rounds,
        loads,
        rivals: &peers,
        baseline: arguments.baseline.as_deref(),
        sync_delay: Duration::from_millis(arguments.sync_delay_ms.unwrap_or(0)),
        has_counts: arguments.counts,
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
