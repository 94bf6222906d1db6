//! `courant bench`: measures a broker's performance. The workloads are in `crates/load`.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::builder::ValueParser;
use clap::parser::ValueSource;
use clap::{Args, Subcommand, ValueEnum};
use courant_load::courant::Door;
use courant_load::figure::whole;
use courant_load::machine;
use courant_load::plan::{Bench as Session, settings};
use courant_load::report::{Broker, FORMAT, Kind, Measured, Report, Settings};
use courant_load::table::table;
use courant_load::watch::Watch;

use crate::cli::cmd::arguments::value_name;
use crate::cli::cmd::usage;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::clock;
use crate::quantity::{parse_bytes, time};
use crate::shell;

mod compare;
mod way;
mod worker;

use crate::cli::cmd::bench::way::Way;
use crate::cli::temporary_broker::{FREE_PORT, TemporaryBroker};

/// Connections on each side; those that have a thread each.
const CONNECTIONS_MAX: u64 = 1000;
const THREADS_MAX: u64 = 100;
const SIZE_MAX: u64 = 16 << 20;
const RATE_MAX: u64 = 10_000_000;
const WINDOW_MAX: u64 = 1_000_000;
/// Rates of `latency`, where none is given.
const RATES: [u64; 2] = [5_000, 50_000];
/// Open files that the most connections need.
const FILES_MAX: u64 = 8192;

const HELP: &str = "\
If no broker is running and you do not pass --addr, the command starts a temporary
one. On a running broker, it uses only queues and topics whose names begin with
\"bench.\", and deletes them afterward.

By default, it runs all workloads in about 30 seconds: live with 1→1, 1→100, 100→1
and 100→100 publishers and subscribers, then queue, durable, request and latency.
It verifies every message that it receives.

Examples:
  courant bench
  courant bench live --publishers 1 --subscribers 100
  courant bench durable --size 1KiB --window 100
  courant bench latency --rate 1000,100000 --seconds 10
  courant bench --save now.json --html now.html
  courant bench compare before.json now.json

Exit codes:
  0  Finished, or stopped early by SIGINT or SIGTERM
  1  A message was lost or the benchmark failed
  2  Invalid usage";

/// Measure a broker's throughput and latency
#[derive(Debug, Args)]
#[command(after_help = HELP, args_conflicts_with_subcommands = true)]
pub(crate) struct Bench {
    #[command(subcommand)]
    what: Option<What>,

    /// Workloads to run [default: all]
    #[arg(value_name = "WORKLOAD")]
    loads: Vec<Load>,

    /// Number of publishing connections (not for latency)
    #[arg(long, value_name = "N", value_parser = count(CONNECTIONS_MAX))]
    publishers: Option<u64>,

    /// Number of subscribing connections (not for latency or request)
    #[arg(long, value_name = "N", value_parser = count(CONNECTIONS_MAX))]
    subscribers: Option<u64>,

    /// Message size, such as 64KiB [default: 256 bytes for durable, otherwise 16]
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,

    #[arg(long, value_name = "N", value_parser = count(WINDOW_MAX))]
    #[arg(help = "Maximum unconfirmed messages per publisher [default: 1000 for durable, 1 for \
                request], or maximum messages in flight to consumers [default: 16000 for queue, 1 \
                MiB of messages for live]")]
    window: Option<u64>,

    /// Messages per second for latency, durable and request. A list such as 1000,100000 runs once
    /// per rate
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = count(RATE_MAX))]
    rate: Vec<u64>,

    /// Duration of a round, in seconds
    #[arg(long, value_name = "S", default_value = "1", value_parser = parse_seconds)]
    seconds: f64,

    /// Number of rounds per workload. The report shows medians and ranges
    #[arg(long, value_name = "N", default_value = "3", value_parser = count(100))]
    rounds: u64,

    /// Use the text protocol instead of the binary one
    #[arg(long)]
    text: bool,

    /// Start a temporary broker with its data in DIR, to measure that disk
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Print the report as JSON
    #[arg(long)]
    json: bool,

    /// Write the report to a file as JSON, for `courant bench compare`
    #[arg(long, value_name = "FILE.json")]
    save: Option<PathBuf>,

    /// Write the table to a file as a web page
    #[arg(long, value_name = "FILE.html")]
    html: Option<PathBuf>,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Subcommand)]
enum What {
    Compare(compare::Compare),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Load {
    /// A topic with live subscribers, at full speed
    Live,
    /// A transient queue, with acks
    Queue,
    /// A durable queue, with confirms and acks
    Durable,
    /// Requests and their replies
    Request,
    /// The latency of live messages at a steady rate
    Latency,
}

fn count(max: u64) -> ValueParser {
    clap::value_parser!(u64).range(1..=max).into()
}

fn parse_size(typed: &str) -> Result<u64, String> {
    let bytes = parse_bytes(typed)?;
    if bytes > SIZE_MAX { Err("the maximum message size is 16 MiB".to_owned()) } else { Ok(bytes) }
}

fn parse_seconds(typed: &str) -> Result<f64, String> {
    let seconds = typed.parse().ok().or_else(|| Some(time(typed)?.as_secs_f64()));
    let seconds = seconds.filter(|seconds| (0.05..=3600.0).contains(seconds));
    seconds.ok_or_else(|| "expected a number of seconds from 0.05 to 3600".to_owned())
}

impl Load {
    fn kind(self) -> Kind {
        match self {
            Self::Live => Kind::Live,
            Self::Queue => Kind::Queue,
            Self::Durable => Kind::Durable,
            Self::Request => Kind::Request,
            Self::Latency => Kind::Latency,
        }
    }

    fn takes_rate(self) -> bool {
        matches!(self, Self::Latency | Self::Durable | Self::Request)
    }
}

impl Bench {
    /// Rejects options that do not apply to the selected workloads.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        for load in &self.loads {
            let is_wrong = [
                (!self.rate.is_empty() && !load.takes_rate(), "--rate"),
                (self.window.is_some() && *load == Load::Latency, "--window"),
                (self.publishers.is_some() && *load == Load::Latency, "--publishers"),
                (
                    self.subscribers.is_some() && matches!(load, Load::Latency | Load::Request),
                    "--subscribers",
                ),
            ];
            if let Some((_, option)) = is_wrong.iter().find(|(is_wrong, _)| *is_wrong) {
                let hint = match *option {
                    "--rate" => ". For a steady rate, run `courant bench latency --rate N`",
                    _ => "",
                };
                let sentence =
                    format!("{option} does not apply to the {} workload{hint}", value_name(load));
                return Err(usage("bench", &sentence));
            }
        }
        let threads = self.publishers.unwrap_or(1).max(self.subscribers.unwrap_or(1));
        let is_live = |load: &Load| *load == Load::Live;
        if threads > THREADS_MAX && (self.loads.is_empty() || !self.loads.iter().all(is_live)) {
            let sentence = format!(
                "only the live workload supports more than {THREADS_MAX} publishers or subscribers"
            );
            return Err(usage("bench", &sentence));
        }
        if self.data.is_some() && self.endpoint.address_source() == Some(ValueSource::CommandLine) {
            let sentence = "--data starts a temporary broker, so it cannot be used with --addr";
            return Err(usage("bench", sentence));
        }
        Ok(())
    }

    /// Measures, or compares what was measured.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        if let Some(What::Compare(compare)) = &self.what {
            return compare.run();
        }
        for path in [&self.save, &self.html].into_iter().flatten() {
            check_output(path)?;
        }
        let loads = self.loads();
        let steps = loads.len() * usize::try_from(self.rounds)?;
        let (is_json, save, html) = (self.json, self.save.clone(), self.html.clone());
        let report = worker::run(steps, move |watch| self.measure(loads, watch)).await?;
        let json = format!("{}\n", serde_json::to_string_pretty(&report)?);
        if let Some(path) = &save {
            write(path, &json)?;
        }
        let table = table(&report);
        if let Some(path) = &html {
            write(path, &page(&table))?;
        }
        print(if is_json { &json } else { &table })?;
        if report.faults.is_empty() {
            return Ok(());
        }
        bail!("{}", report.faults.join("\n"))
    }

    /// The loads that are asked for, without figures yet.
    fn loads(&self) -> Vec<Measured> {
        let named =
            if self.loads.is_empty() { Load::value_variants() } else { self.loads.as_slice() };
        let has_shape = self.publishers.or(self.subscribers).is_some() || !self.loads.is_empty();
        let side = |count: Option<u64>| usize::try_from(count.unwrap_or(1)).unwrap_or(1);
        let mut loads: Vec<Measured> = Vec::new();
        for &load in named {
            let rates = match (load, self.rate.is_empty()) {
                (Load::Latency, true) => RATES.map(Some).to_vec(),
                (_, false) if load.takes_rate() => self.rate.iter().copied().map(Some).collect(),
                _ => vec![None],
            };
            let shapes = match load {
                Load::Latency => vec![(1, 1)],
                Load::Live if !has_shape => vec![(1, 1), (1, 100), (100, 1), (100, 100)],
                Load::Request => vec![(side(self.publishers), 1)],
                _ => vec![(side(self.publishers), side(self.subscribers))],
            };
            for rate in rates {
                for measured in shapes.iter().map(|shape| self.load(load, rate, *shape)) {
                    if loads.iter().all(|known| known.name != measured.name) {
                        loads.push(measured);
                    }
                }
            }
        }
        loads
    }

    fn load(&self, load: Load, rate: Option<u64>, shape: (usize, usize)) -> Measured {
        let usual = if load == Load::Durable { 256 } else { 16 };
        let size = usize::try_from(self.size.unwrap_or(usual)).unwrap_or(usize::MAX);
        let (publishers, subscribers) = shape;
        let usual = settings(load.kind(), size, self.seconds);
        let window = if load == Load::Latency { None } else { self.window.or(usual.window) };
        let settings = Settings { publishers, subscribers, window, rate, ..usual };
        let mut name = value_name(&load);
        if load == Load::Live || shape != (1, 1) {
            let _ = write!(name, " {publishers}→{subscribers}");
        }
        if let Some(rate) = rate {
            let _ = write!(name, " {}/s", whole(rate));
        }
        Measured { name, kind: load.kind(), settings, rounds: Vec::new() }
    }

    /// Runs the loads, at a broker of its own where there is no other.
    fn measure(self, mut loads: Vec<Measured>, watch: &Watch) -> anyhow::Result<Report> {
        crate::platform::raise_file_limit(FILES_MAX);
        let mut machine = machine::look();
        if machine.memory_bytes == 0 {
            machine.memory_bytes = courant::memory::available_bytes();
        }
        let (way, own) = self.way()?;
        let door = if self.text { Door::Text } else { Door::Binary };
        let mut session = Session::open(&way, door, watch)?;
        session.run(&mut loads, usize::try_from(self.rounds)?);
        machine.load_average[1] = machine::load_average();
        let mut remarks = std::mem::take(&mut session.remarks);
        let data = own.as_ref().and_then(|it| machine::file_system(it.directory()));
        if data.as_deref() == Some("tmpfs") && loads.iter().any(|load| load.kind == Kind::Durable) {
            remarks.push(
                "durable: the data directory is in memory (tmpfs). Use --data to measure a disk"
                    .to_owned(),
            );
        }
        let faults = session.faults.iter().map(|fault| match &own {
            None => format!("{}: {fault}", way.address),
            Some(_) => fault.clone(),
        });
        Ok(Report {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            made_ms: u64::try_from(clock::now().as_millis())?,
            command: self.command(),
            machine,
            broker: Broker {
                address: way.address.clone(),
                is_own: own.is_some(),
                data,
                protocol: door.name().to_owned(),
                is_tls: way.is_tls(),
            },
            faults: faults.collect(),
            loads,
            remarks,
            is_interrupted: watch.is_ended(),
        })
    }

    /// The way to the broker, and the broker if it is one of its own.
    fn way(&self) -> anyhow::Result<(Way, Option<TemporaryBroker>)> {
        let addresses = self.endpoint.addresses();
        let is_reachable = |address: &&String| std::net::TcpStream::connect(address).is_ok();
        // A single address is not probed, and its error is reported later.
        let reachable = addresses.iter().filter(|_| addresses.len() > 1).find(is_reachable);
        let address = reachable.or(addresses.first()).cloned().unwrap_or_default();
        let is_there = || std::net::TcpStream::connect(&address).is_ok();
        if self.data.is_none() && (self.endpoint.address_source().is_some() || is_there()) {
            return Ok((Way::of(&self.endpoint, address)?, None));
        }
        let folder = self.data.clone().unwrap_or_else(std::env::temp_dir);
        let flags = ["--native", FREE_PORT, "--amqp", "off", "--mqtt", "off"];
        let own = TemporaryBroker::start(&folder, "bench", &flags)?;
        let (directory, kind) =
            (folder.display(), machine::file_system(own.directory()).unwrap_or_default());
        // A closed stderr does not stop the benchmark.
        let _ = writeln!(
            io::stderr(),
            "started a temporary broker with its data in {directory} ({kind})"
        );
        Ok((Way::open_to_all(own.address("native").to_owned()), Some(own)))
    }

    /// What to type to measure the same again, without credentials.
    fn command(&self) -> String {
        let mut words = vec!["courant bench".to_owned()];
        words.extend(self.loads.iter().map(value_name));
        let mut add = |option: &str, value: Option<String>| {
            words.extend(value.map(|value| format!("--{option} {value}")));
        };
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        add("publishers", number(self.publishers));
        add("subscribers", number(self.subscribers));
        add("size", number(self.size));
        add("window", number(self.window));
        let rates: Vec<String> = self.rate.iter().map(u64::to_string).collect();
        add("rate", (!rates.is_empty()).then(|| rates.join(",")));
        add("seconds", Some(self.seconds.to_string()));
        add("rounds", number(Some(self.rounds)));
        add("data", self.data.as_ref().map(|data| shell::path(data)));
        let is_given = self.endpoint.address_source().is_some() && self.data.is_none();
        add("addr", is_given.then(|| shell::word(&self.endpoint.addr)));
        add("namespace", self.endpoint.namespace_argument());
        if self.text {
            words.push("--text".to_owned());
        }
        words.join(" ")
    }
}

/// Checks the path of an output file, so that a mistake is reported before the benchmark runs.
fn check_output(path: &Path) -> anyhow::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    if folder.is_some_and(|folder| !folder.is_dir()) {
        bail!("cannot write {}: its directory does not exist", path.display());
    }
    ensure!(!path.is_dir(), "cannot write {}: it is a directory", path.display());
    Ok(())
}

/// A table as a web page.
fn page(table: &str) -> String {
    let text = table.replace('&', "&amp;").replace('<', "&lt;");
    let head = "<!doctype html>\n<meta charset=\"utf-8\">\n<title>courant bench</title>";
    format!("{head}\n<pre>\n{text}</pre>\n")
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cmd::{Cli, Command};

    fn names(line: &str) -> Vec<String> {
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let Command::Bench(bench) = cli.command else { panic!("{line}") };
        bench.loads().into_iter().map(|load| load.name).collect()
    }

    #[test]
    fn loads_are_what_was_typed() {
        let all = [
            "live 1→1",
            "live 1→100",
            "live 100→1",
            "live 100→100",
            "queue",
            "durable",
            "request",
            "latency 5,000/s",
            "latency 50,000/s",
        ];
        assert_eq!(names("courant bench"), all);
        assert_eq!(names("courant bench live"), ["live 1→1"]);
        assert_eq!(names("courant bench live queue --publishers 4"), ["live 4→1", "queue 4→1"]);
        assert_eq!(
            names("courant bench latency durable --rate 100,200,100"),
            ["latency 100/s", "latency 200/s", "durable 100/s", "durable 200/s"]
        );
    }

    #[test]
    fn options_that_mean_nothing_are_wrong_usage() {
        for line in [
            "courant bench fast",
            "courant bench live --rate 100",
            "courant bench latency --window 1",
            "courant bench request --subscribers 2",
            "courant bench queue --publishers 101",
            "courant bench --seconds 0",
            "courant bench --size 17MiB",
            "courant bench --data . --addr here:1",
            "courant bench compare a.json",
        ] {
            let outcome = Cli::try_parse_from(line.split(' ')).and_then(|cli| cli.command.check());
            assert_eq!(outcome.map_err(|error| error.exit_code()), Err(2), "{line}");
        }
    }

    #[test]
    fn the_command_repeats_it_without_secrets() {
        let line = "courant bench live --size 1KiB --addr a:1 --user u --password p --text";
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let Command::Bench(bench) = cli.command else { panic!("{line}") };
        let typed = "courant bench live --size 1024 --seconds 1 --rounds 3 --addr a:1 --text";
        assert_eq!(bench.command(), typed);
    }
}
