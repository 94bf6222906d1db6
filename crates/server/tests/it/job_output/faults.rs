//! Workers of all protocols publish and ack without confirms, while the broker fails in turn in
//! every way. Each job must have its result in the end. A soak run has 10,000 jobs per protocol.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use courant_e2e::broker::site::all_on;
use courant_e2e::cluster::WITHIN;
use courant_e2e::cluster::forwarder::Forwarder;
use courant_e2e::random::{Random, seed, soak_seed};

use super::*;

/// A limit that the results meet.
#[derive(Debug, Clone, Copy)]
enum Limit {
    FullQueue(&'static str),
    Alarm(&'static str),
    /// A disk alarm whose margin admits the results.
    MildAlarm,
}

#[derive(Debug, Clone, Copy)]
enum Failure {
    /// The connections to the leader of the results carry nothing for four seconds.
    StalledLink,
    Kill,
    Stop,
}

const LIMITS: [Option<Limit>; 7] = [
    None,
    Some(Limit::FullQueue("block")),
    Some(Limit::Alarm(ALARMS[0])),
    Some(Limit::FullQueue("reject")),
    Some(Limit::MildAlarm),
    None,
    Some(Limit::Alarm(ALARMS[1])),
];

/// The lengths have no common factor, so four rounds combine each limit with each failure.
const FAILURES: [Option<Failure>; 4] =
    [Some(Failure::StalledLink), Some(Failure::Kill), Some(Failure::Stop), None];

/// The state that the test shares with its workers.
#[derive(Default)]
struct Pace {
    /// The number of jobs that each worker may have run, so that every fault finds some left.
    allowed: AtomicUsize,
    node: AtomicUsize,
    is_over: AtomicBool,
}

struct Run {
    cluster: Cluster,
    links: Vec<Forwarder>,
    results: String,
    pace: Arc<Pace>,
    random: Random,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.pace.is_over.store(true, Ordering::SeqCst);
    }
}

fn configuration(threshold: &str) -> String {
    format!("{threshold}\n{}", user(ADMIN, &all_on("'#'")))
}

impl Run {
    fn start(size: usize, shards: u16) -> Self {
        let mut links = Vec::new();
        let mut prepare = |node: &mut courant_e2e::cluster::Node| {
            node.configuration = configuration("");
            node.user = Some(ADMIN.to_owned());
            node.set("COURANT_DRAIN", "1s");
            if size > 1 {
                links
                    .push(Forwarder::start(node.cluster_address, node.listen_elsewhere()).unwrap());
            }
        };
        let cluster = if size > 1 {
            Cluster::sharded_with(size, shards, prepare)
        } else {
            let mut cluster = Cluster::new(1);
            prepare(&mut cluster[0]);
            cluster[0].peers.clear();
            cluster[0].start().unwrap();
            cluster
        };
        let results = cluster.name_on("results", shards - 1);
        Self { cluster, links, results, pace: Arc::default(), random: Random::new(seed()) }
    }

    fn size(&self) -> usize {
        self.links.len().max(1)
    }

    fn leader_of_results(&mut self) -> usize {
        if self.links.is_empty() { 0 } else { self.cluster.leader_of(self.cluster.shards() - 1) }
    }

    /// Runs a command, and repeats it while the broker is unavailable.
    fn command(&self, line: &str) -> Vec<(String, String)> {
        let send = || anyhow::Ok(self.cluster[0].addresses.text(ADMIN)?.line(line)?);
        poll(WITHIN, || send().ok()).unwrap_or_else(|| send().unwrap())
    }

    /// Waits for as long as the queue keeps shrinking, so a slow machine does not fail the test.
    fn wait_until_empty(&self, queue: &str) {
        let count = || {
            sleep(Duration::from_millis(100));
            let fields = self.command(&format!("STATS queue:{queue}"));
            let number = |key| field(&fields, key).unwrap().parse::<u64>().unwrap();
            number("ready") + number("open")
        };
        let mut left = count();
        while left > 0 {
            let fewer = poll(2 * WITHIN, || Some(count()).filter(|it| *it < left));
            left = fewer.unwrap_or_else(|| panic!("{queue} is stuck at {left}, seed {}", seed()));
        }
    }

    fn start_worker(&self, protocol: Protocol, queue: String) {
        let nodes: Vec<_> = (0..self.size()).map(|it| self.cluster[it].addresses).collect();
        let (pace, results) = (Arc::clone(&self.pace), self.results.clone());
        std::thread::spawn(move || {
            let (mut done, mut worker) = (0, None::<Box<dyn Worker>>);
            while !pace.is_over.load(Ordering::SeqCst) {
                let may_work = done < pace.allowed.load(Ordering::SeqCst);
                if may_work && worker.as_mut().is_some_and(|it| it.forward(&results).is_ok()) {
                    done += 1;
                    continue;
                }
                sleep(Duration::from_millis(20));
                if may_work || worker.is_none() {
                    worker = protocol.connect(nodes[pace.node.load(Ordering::SeqCst)], &queue).ok();
                }
            }
        });
    }

    fn set_threshold(&mut self, threshold: &str) {
        for node in 0..self.size() {
            self.cluster[node].reload(configuration(threshold)).unwrap();
        }
        // The broker checks its thresholds once a second.
        sleep(Duration::from_millis(1100));
    }

    fn change_results(&self, settings: &str) {
        self.command(&format!("DECLARE queue:{} change:yes {settings}", self.results));
    }

    fn impose(&mut self, limit: Limit) {
        match limit {
            Limit::FullQueue(overflow) => {
                self.change_results(&format!("max_length:1 overflow:{overflow}"));
            }
            Limit::Alarm(threshold) => self.set_threshold(threshold),
            Limit::MildAlarm => {
                let disk = rustix::fs::statvfs(std::env::temp_dir()).unwrap();
                let free = disk.f_bavail * disk.f_frsize;
                self.set_threshold(&format!("limits.disk_free_min_bytes = {}", free * 2));
            }
        }
    }

    /// Lets each worker run `jobs` more jobs into a limit and a failure.
    fn inject(&mut self, limit: Option<Limit>, failure: Option<Failure>, jobs: usize) {
        let (own, leader) = (self.pace.node.load(Ordering::SeqCst), self.leader_of_results());
        if let Some(limit) = limit {
            self.impose(limit);
        }
        self.pace.allowed.fetch_add(jobs, Ordering::SeqCst);
        sleep(Duration::from_millis(self.random.between(15, 60)));
        let node = &mut self.cluster[if self.random.one_in(3) { leader } else { own }];
        match failure {
            None => sleep(GRACE),
            Some(Failure::StalledLink) => {
                self.links.get(leader).inspect(|link| link.stall(Duration::from_secs(4)));
            }
            Some(Failure::Kill) => {
                node.kill();
                node.start().unwrap();
            }
            Some(Failure::Stop) => {
                node.stop().unwrap();
                node.start().unwrap();
            }
        }
        match limit {
            None => {}
            Some(Limit::FullQueue(_)) => self.change_results("max_length:100000000"),
            Some(Limit::Alarm(_) | Limit::MildAlarm) => self.set_threshold(""),
        }
        if !self.links.is_empty() {
            self.cluster.wait_ready();
        }
        sleep(GRACE);
    }
}

fn every_job_has_its_result(size: usize, shards: u16) {
    let (count, rounds) = if soak_seed().is_some() { (10_000, 4) } else { (140, 1) };
    let mut run = Run::start(size, shards);
    let node = (run.leader_of_results() + 1) % size;
    run.pace.node.store(node, Ordering::SeqCst);
    run.command(&format!("DECLARE queue:{}", run.results));
    let (mut missing, mut admin) = (BTreeSet::new(), run.cluster.client(0));
    let queues = Protocol::ALL.map(|protocol| {
        let queue = run.cluster.name_on(&format!("{protocol:?}"), shards / 2);
        admin.line(&format!("DECLARE queue:{queue}")).unwrap();
        let jobs: Vec<_> = (0..count).map(|number| format!("{protocol:?} {number}")).collect();
        for part in jobs.chunks(500) {
            for job in part {
                admin.send(format!("PUB queue:{queue} {}\n{job}\n", job.len()).as_bytes()).unwrap();
            }
            assert!(part.iter().all(|_| matches!(admin.reply().unwrap(), Incoming::Ok(_))));
        }
        missing.extend(jobs);
        run.start_worker(protocol, queue.clone());
        queue
    });
    drop(admin);
    for (limit, failure) in LIMITS.repeat(rounds).into_iter().zip(FAILURES.into_iter().cycle()) {
        run.inject(limit, failure, count / LIMITS.len() / rounds);
    }
    run.pace.allowed.store(usize::MAX, Ordering::SeqCst);
    for queue in queues {
        run.wait_until_empty(&queue);
    }
    let mut admin = run.cluster.client(0);
    poll(PROMPTLY, || {
        for result in bodies(&admin.drain(&run.results).unwrap()) {
            missing.remove(&result);
        }
        missing.is_empty().then_some(())
    });
    assert_eq!(missing.first(), None, "{} jobs have no result, seed {}", missing.len(), seed());
}

#[test]
fn no_job_vanishes_on_a_standalone_broker() {
    every_job_has_its_result(1, 1);
}

#[test]
fn no_job_vanishes_on_one_shard() {
    every_job_has_its_result(3, 1);
}

#[test]
fn no_job_vanishes_on_three_shards() {
    every_job_has_its_result(3, 3);
}
