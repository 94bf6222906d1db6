//! A cluster with several shards grows from three nodes to six and shrinks to five, under load.
//!
//! The campaign counts the moves itself, as the shard directories that appear on the nodes. Shard 0
//! is on every node, so it does not count. The nodes run on the loopback interface and on the real
//! disk.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};

use super::load::Load;
use super::loopback::{self, wait_confirms};
use crate::broker::site::ADMIN;
use crate::cluster::shards::REPLICAS;
use crate::cluster::shards::{Placement, is_balanced, placements};
use crate::cluster::{Cluster, Node, poll};
use crate::figures::Figures;
use crate::random::Random;

const FIRST_NODES: usize = 3;
const MOST_NODES: usize = 6;
const BALANCED_WITHIN: Duration = Duration::from_mins(5);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often the campaign asks for the status. It looks at the directories every 20 ms.
const STATUS_INTERVAL: Duration = Duration::from_millis(250);

/// The options of the campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// The number of shards
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u16).range(2..=16))]
    pub shards: u16,
    /// Wait until the shards are balanced after each new node
    #[arg(long)]
    pub one_by_one: bool,
    /// Kill and restart a random node after every fourth move while the cluster grows
    #[arg(long)]
    pub kills: bool,
    /// Report how long publishing pauses, but do not enforce the limit
    #[arg(long)]
    pub any_time: bool,
    /// Determines every random choice
    #[arg(long, default_value_t = u64::from(std::process::id()))]
    pub seed: u64,
}

/// Runs the campaign.
pub fn run(plan: &Plan) -> Result<Figures> {
    loopback::with_nodes(MOST_NODES, |cluster| resize(*plan, cluster))
}

fn resize(plan: Plan, cluster: &mut Cluster) -> Result<Figures> {
    let addresses = cluster.nodes.iter().map(|node| node.addresses).collect();
    let mut run = Run {
        nodes: &mut cluster.nodes,
        size: 0,
        shards: plan.shards,
        load: Load::new(addresses, plan.shards),
        random: Random::new(plan.seed),
        has_kills: false,
        figures: Figures::default(),
    };
    run.start(FIRST_NODES)?;
    run.observe(run.stored(), None)?;
    run.load.declare()?;
    run.load.start(plan.seed);
    wait_confirms(&run.load, 100)?;
    let since = Instant::now();
    run.has_kills = plan.kills;
    while run.size < MOST_NODES {
        run.grow(if plan.one_by_one { run.size + 1 } else { MOST_NODES })?;
    }
    run.has_kills = false;
    run.shrink()?;
    let Run { nodes, size, mut load, mut figures, .. } = run;
    let limit = (!plan.any_time && !plan.kills).then_some(PAUSE_MAX);
    figures.time("longest pause of a publisher", loopback::longest_pause(&load, since), limit);
    loopback::verify(&mut nodes[..size], &mut load, &mut figures)?;
    Ok(figures)
}

/// The replicas on disk, each as the index of its node and its shard.
type Stored = BTreeSet<(usize, u16)>;

struct Run<'a> {
    nodes: &'a mut [Node],
    /// The number of members, which are the first nodes.
    size: usize,
    shards: u16,
    load: Load,
    random: Random,
    has_kills: bool,
    figures: Figures,
}

impl Run<'_> {
    /// Starts the nodes that are missing from a cluster of this size.
    fn start(&mut self, size: usize) -> Result<()> {
        self.resize_to(size);
        for node in &mut self.nodes[..size] {
            if !node.is_alive() {
                node.set_shards(self.shards);
                node.spawn()?;
            }
        }
        Ok(())
    }

    fn resize_to(&mut self, size: usize) {
        self.size = size;
        let peers: Vec<_> = self.nodes[..size].iter().map(|node| node.cluster_address).collect();
        for node in &mut *self.nodes {
            node.peers.clone_from(&peers);
        }
        self.load.use_only(&(0..size).collect::<Vec<_>>());
    }

    fn grow(&mut self, size: usize) -> Result<()> {
        let (before, old_size, movable) = (self.stored(), self.size, self.movable());
        // Each new node needs its share, and no old node may keep more than its share.
        let excess = (0..old_size).map(|node| count_on(&before, node));
        let excess: usize = excess.map(|it| it.saturating_sub(movable.div_ceil(size))).sum();
        let least = excess.max((size - old_size) * (movable / size));
        self.start(size)?;
        self.measure(&format!("{old_size} to {size} nodes"), before, least, None)
    }

    fn shrink(&mut self) -> Result<()> {
        let (before, last) = (self.stored(), self.size - 1);
        let least = count_on(&before, last);
        self.resize_to(last);
        self.measure(&format!("{} to {last} nodes", last + 1), before, least, Some(last))?;
        self.nodes[last].wait_exit().map(drop).context("the removed node still runs")
    }

    /// Waits until the shards are balanced, and checks the moves and the result.
    fn measure(
        &mut self,
        step: &str,
        before: Stored,
        least: usize,
        removed: Option<usize>,
    ) -> Result<()> {
        let started = Instant::now();
        let (moves, placements) = self.observe(before, removed).context(step.to_owned())?;
        let figures = &mut self.figures;
        figures.time(format!("{step}: until balanced"), started.elapsed(), None);
        figures.count(format!("{step}: fewest possible moves"), least as u64, None);
        figures.count(format!("{step}: replicas moved"), moves, Some(least as u64 * 3 / 2));
        let (stored, members) = (self.stored(), &self.nodes[..self.size]);
        let leads = |node: &Node| {
            let address = node.cluster_address.to_string();
            placements.iter().filter(|it| it.leader.as_ref() == Some(&address)).count()
        };
        let led = members.iter().map(leads).max().unwrap_or(0) as u64;
        let held = (0..self.size).map(|node| count_on(&stored, node)).max().unwrap_or(0) as u64;
        let share = |total: usize| Some(total.div_ceil(self.size) as u64);
        let (led_max, held_max) = (share(self.shards.into()), share(self.movable()));
        self.figures.count(format!("{step}: most leaders on a node"), led, led_max);
        self.figures.count(format!("{step}: most replicas on a node"), held, held_max);
        wait_confirms(&self.load, 100)
    }

    /// Watches the directories until the shards are balanced. Returns the number of replicas that
    /// appeared, and the final placement.
    fn observe(
        &mut self,
        mut known: Stored,
        removed: Option<usize>,
    ) -> Result<(u64, Vec<Placement>)> {
        let removal = removed.map(|node| self.remove(node));
        let (mut moves, mut killed_at, mut asked) = (0, 0, Instant::now());
        let result = poll(BALANCED_WITHIN, || {
            let stored = self.stored();
            moves += stored.difference(&known).count() as u64;
            known = stored;
            if let Some(node) = (0..self.size).find(|node| !self.nodes[*node].is_alive()) {
                return Some(Err(anyhow!("node {node} exited")));
            }
            if self.has_kills && moves >= killed_at + 4 {
                killed_at = moves;
                let node = &mut self.nodes[self.random.index(self.size)];
                node.kill();
                return node.spawn().err().map(Err);
            }
            if asked.elapsed() < STATUS_INTERVAL {
                return None;
            }
            asked = Instant::now();
            self.final_placement().map(Ok)
        });
        let Some(placements) = result else {
            bail!("not balanced in {BALANCED_WITHIN:?}: {:?}", self.nodes[0].status());
        };
        if let Some(removal) = removal {
            ensure!(removal.join().unwrap_or(false), "the node was not removed");
        }
        Ok((moves, placements?))
    }

    /// Requests the removal of a node until that succeeds. A request gives up on slow moves.
    fn remove(&self, node: usize) -> std::thread::JoinHandle<bool> {
        let request = format!(r#"{{"node":"{}"}}"#, self.nodes[node].cluster_address);
        let addresses = self.nodes[0].addresses;
        std::thread::spawn(move || {
            let attempt = || {
                let mut http = addresses.http(ADMIN).ok()?;
                let response = http.call("POST /v1/cluster/remove", &request).ok()?;
                (response.status == 200 || response.body.contains("no-such-node")).then_some(())
            };
            poll(BALANCED_WITHIN, attempt).is_some()
        })
    }

    /// Returns the placement if all members report it as balanced, and their directories match it.
    fn final_placement(&self) -> Option<Vec<Placement>> {
        let (members, mut agreed) = (&self.nodes[..self.size], None);
        for node in members {
            let found = placements(&node.status().ok().filter(is_balanced)?);
            (*agreed.get_or_insert_with(|| found.clone()) == found).then_some(())?;
        }
        let agreed = agreed?;
        let mut expected = Stored::new();
        for (shard, placement) in (0..).zip(&agreed) {
            let count = if shard == 0 { self.size } else { REPLICAS };
            (placement.voters.len() == count && placement.learners.is_empty()).then_some(())?;
            for voter in placement.voters.iter().filter(|_| shard > 0) {
                let node = members.iter().position(|it| it.cluster_address.to_string() == *voter);
                expected.insert((node?, shard));
            }
        }
        (expected == self.stored()).then_some(agreed)
    }

    /// Returns the number of replicas of all shards other than shard 0.
    fn movable(&self) -> usize {
        usize::from(self.shards - 1) * REPLICAS
    }

    fn stored(&self) -> Stored {
        let all = (0..self.size).flat_map(|node| (1..self.shards).map(move |shard| (node, shard)));
        all.filter(|(node, shard)| self.nodes[*node].shard_directory(*shard).is_dir()).collect()
    }
}

fn count_on(stored: &Stored, node: usize) -> usize {
    stored.iter().filter(|(other, _)| *other == node).count()
}
