//! Measures a long backlog in each state in which messages can wait, under a memory cap.
//!
//! 1. Put a tenth of the messages into the state, then the rest, and compare the heap.
//! 2. Use another queue.
//! 3. Kill the broker, restart it, and check the counts.
//! 4. Consume everything, and check the order.

mod load;
mod sessions;
mod states;

use crate::client::{Client, field};
use crate::cluster::Cluster;
use crate::figures::Figures;
use crate::watch;
use anyhow::{Context as _, Result, ensure};
use indicatif::ProgressBar;
use load::{Load, now_ms};
use states::{FORKS, Release, STATES, State, Worker};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const HEAP_BYTES_PER_MESSAGE: f64 = 2.0;
/// The most CPU time for draining delayed messages, as a multiple of that for ready ones.
const CPU_FACTOR: f64 = 2.0;
const RESTART_WITHIN: Duration = Duration::from_secs(5);
const LATE_WITHIN: Duration = Duration::from_secs(1);
/// The time for snapshots and for the allocator, before the heap is measured.
const REST: Duration = Duration::from_secs(3);

/// What to do.
#[derive(Clone, Debug, PartialEq, clap::Args)]
pub struct Plan {
    /// Messages that wait in each state
    #[arg(long, default_value_t = 10_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(100_000..))]
    pub messages: u64,
    /// Bytes of each body
    #[arg(long, default_value_t = 64)]
    pub body_bytes: usize,
    /// The states to measure (default: all)
    #[arg(long, value_delimiter = ',', value_parser = STATES.map(|state| state.name))]
    pub states: Vec<String>,
    /// Nodes of the cluster, or 1 for a standalone broker
    #[arg(long, default_value_t = 1)]
    pub nodes: usize,
    /// The value of `ulimit -d`, in MiB
    #[arg(long, default_value_t = 256)]
    pub cap_mib: u64,
    /// The value of `memory.queue_index_bytes`, in MiB
    #[arg(long, default_value_t = 16)]
    pub index_mib: u64,
    /// Messages per second that the machine can at least publish and nack. Delays are based on it
    #[arg(long, default_value_t = 150_000)]
    pub pace: u64,
    /// The most CPU time for draining messages with scattered due times, as a multiple of that for
    /// ready ones
    #[arg(long, default_value_t = CPU_FACTOR)]
    pub scattered_factor: f64,
}

/// Measures the states one after another.
pub fn run(plan: &Plan, progress: &ProgressBar) -> Result<Figures> {
    let is_chosen =
        |it: &&State| plan.states.is_empty() || plan.states.iter().any(|s| s == it.name);
    let (mut figures, mut ready_cpu) = (Figures::default(), None);
    progress.set_length(2 * plan.messages * STATES.iter().filter(is_chosen).count() as u64);
    for state in STATES.iter().filter(is_chosen) {
        let mut run = Run::start(plan, state, progress)?;
        let cpu = run.measure(&mut figures).with_context(|| run.failure())?;
        if state.name == "ready" {
            ready_cpu = Some(cpu);
        } else if let Some(ready_cpu) = ready_cpu.filter(|_| state.waits_in.1 == "delayed") {
            let (name, factor) =
                (run.name("drain CPU time, against ready"), cpu.div_duration_f64(ready_cpu));
            let max = if state.is_scattered() { plan.scattered_factor } else { CPU_FACTOR };
            figures.add(name, factor, "times", Some(max));
        }
    }
    progress.finish_and_clear();
    Ok(figures)
}

struct Run<'a> {
    plan: &'a Plan,
    state: &'a State,
    cluster: Cluster,
    load: Load<'a>,
}

impl<'a> Run<'a> {
    fn start(plan: &'a Plan, state: &'a State, progress: &'a ProgressBar) -> Result<Self> {
        let mut cluster = Cluster::new(plan.nodes);
        for index in 0..plan.nodes {
            let node = &mut cluster[index];
            node.wrapper = vec!["prlimit".into(), format!("--data={}", plan.cap_mib << 20)];
            let budget = (plan.index_mib << 20).to_string();
            node.environment.push(("COURANT_MEMORY_QUEUE_INDEX_BYTES".into(), budget));
            node.peers.retain(|_| plan.nodes > 1);
        }
        let mut run = Self { plan, state, cluster, load: Load::new(plan, state, progress) };
        run.start_nodes()?;
        Ok(run)
    }

    fn start_nodes(&mut self) -> Result<()> {
        (0..self.plan.nodes).try_for_each(|index| self.cluster[index].spawn())?;
        let path = if self.plan.nodes > 1 { "/readyz/cluster" } else { "/readyz" };
        (0..self.plan.nodes).try_for_each(|index| self.cluster[index].wait_for(path))
    }

    fn name(&self, figure: &str) -> String {
        format!("{}: {figure}", self.state.name)
    }

    fn failure(&self) -> String {
        let logs = (0..self.plan.nodes).map(|index| self.cluster[index].log_tail());
        self.name(&format!("failed. The end of the log:\n{}", logs.collect::<String>()))
    }

    fn address(&self) -> SocketAddr {
        self.cluster[0].addresses.native
    }

    /// Returns the CPU time of the drain.
    fn measure(&mut self, figures: &mut Figures) -> Result<Duration> {
        let (messages, (queue, options)) = (self.plan.messages, self.state.queue);
        Client::connect(self.address())?.lines(&format!(
            "DECLARE queue:other\nDECLARE queue:jobs/dead\nDECLARE queue:{queue}{options}"
        ))?;
        if self.state.release == Release::Sessions {
            sessions::subscribe(self.cluster[0].addresses.mqtt)?;
        }
        let (small, large) = (self.fill(0..messages / 10)?, self.fill(messages / 10..messages)?);
        #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
        let growth = (large as f64 - small as f64) / (messages - messages / 10) as f64;
        figures.add(self.name("heap per message"), growth, "bytes", Some(HEAP_BYTES_PER_MESSAGE));
        self.probe(figures, "")?;
        let peak = self.peak()?;
        (0..self.plan.nodes).for_each(|index| self.cluster[index].kill());
        let started = Instant::now();
        self.start_nodes()?;
        self.check_counts(messages)?;
        figures.time(self.name("restart"), started.elapsed(), Some(RESTART_WITHIN));
        self.probe(figures, " after the restart")?;
        let before = self.cpu_time()?;
        match self.state.release {
            Release::Sessions => {
                sessions::drain(self.cluster[0].addresses.mqtt, messages, self.load.progress)?;
            }
            _ => {
                if let Some(late) = self.load.drain(self.address())? {
                    figures.time(self.name("late during the drain (most)"), late, None);
                }
            }
        }
        let cpu = self.cpu_time()?.saturating_sub(before);
        figures.time(self.name("drain CPU time"), cpu, None);
        figures.bytes(self.name("resident (most)"), peak.max(self.peak()?), None);
        figures.count(self.name("alarms"), self.alarms(), Some(0));
        Ok(cpu)
    }

    /// Puts messages into the state, and returns the largest heap of a node.
    fn fill(&mut self, numbers: std::ops::Range<u64>) -> Result<u64> {
        let end = numbers.end;
        if self.state.release == Release::Sessions {
            self.load.progress.inc(end - numbers.start);
            sessions::broadcast(self.cluster[0].addresses.mqtt, numbers)?;
        } else {
            self.load.fill(self.address(), numbers)?;
        }
        let mut client = Client::connect(self.address())?;
        for fork in (0..FORKS).filter(|_| self.state.release == Release::Fork) {
            let _ = client.line(&format!("DELETE queue:fork{fork}"));
            client.line(&format!("FORK queue:jobs queue:fork{fork}"))?;
        }
        // Dead letters are moved in the background.
        let within = Duration::from_secs(if self.state.worker == Worker::Reject { 600 } else { 5 });
        watch::wait_until(within, || self.check_counts(end).is_ok());
        self.check_counts(end)?;
        let heap = |index| watch::memory(self.cluster[index].pid()?).map(|it| it.anonymous);
        let (started, mut least) = (Instant::now(), u64::MAX);
        while started.elapsed() < REST {
            std::thread::sleep(REST / 10);
            least = least.min((0..self.plan.nodes).filter_map(heap).max().context("no node runs")?);
        }
        Ok(least)
    }

    fn check_counts(&self, messages: u64) -> Result<()> {
        if self.state.release == Release::Sessions {
            // The queues of sessions are not listed, so only the drain counts their messages.
            return Ok(());
        }
        let (queue, name) = self.state.waits_in;
        let queue = if self.state.release == Release::Fork { "fork0" } else { queue };
        let fields = Client::connect(self.address())?.line(&format!("STATS queue:{queue}"))?;
        let count = |name| field(&fields, name).and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
        let all: u64 = ["ready", "delayed", "retained", "open"].map(count).iter().sum();
        ensure!(now_ms() < self.load.due_ms || name != "delayed", "too slow: lower --pace");
        ensure!(all == messages && count(name) + count("open") == all, "wrong counts: {fields:?}");
        Ok(())
    }

    /// Passes a message through another queue, and a delayed one through a queue of delayed ones.
    fn probe(&self, figures: &mut Figures, when: &str) -> Result<()> {
        const DELAY: Duration = Duration::from_millis(300);
        let is_delayed = self.state.waits_in.1 == "delayed";
        for queue in ["other"].into_iter().chain(is_delayed.then_some("jobs")) {
            let mut client = Client::connect(self.address())?;
            client.line(&format!("SUB queue:{queue} ack:auto"))?;
            let started = Instant::now();
            client.publish(&format!("queue:{queue} delay:{}", DELAY.as_millis()), b"probe")?;
            ensure!(client.message()?.body == b"probe", "a message of {queue} came too early");
            let late = started.elapsed().saturating_sub(DELAY);
            figures.time(self.name(&format!("late in {queue}{when}")), late, Some(LATE_WITHIN));
            // Its ack has to be stored before the broker is killed.
            std::thread::sleep(DELAY);
        }
        Ok(())
    }

    fn alarms(&self) -> u64 {
        let logs = (0..self.plan.nodes).map(|index| self.cluster[index].log());
        logs.map(|log| log.matches("alarm raised").count() as u64).sum()
    }

    fn peak(&self) -> Result<u64> {
        let peaks = (0..self.plan.nodes).map(|index| self.cluster[index].peak_resident_bytes());
        peaks.into_iter().try_fold(0, |most, peak| Ok(peak?.max(most)))
    }

    fn cpu_time(&self) -> Result<Duration> {
        (0..self.plan.nodes).map(|index| self.cluster[index].cpu_time()).sum()
    }
}
