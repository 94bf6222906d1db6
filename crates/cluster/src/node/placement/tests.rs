//! Runs the plan on a model of a cluster, with seeded addresses.

use super::{Action, Condition, Host, Layout, Replica, Shard, Step};
use std::time::Duration;

/// A cluster in which every step succeeds.
struct Model {
    layout: Layout,
    seed: u64,
    ids: u64,
    copies: usize,
    transfers: usize,
}

impl Model {
    /// Forms a cluster.
    fn new(seed: u64, nodes: usize, shards: usize, replicas: usize) -> Self {
        let shards = vec![Shard::default(); shards];
        let layout = Layout { nodes: Vec::new(), shards, replicas, is_forming: true };
        let mut model = Self { layout, seed, ids: 0, copies: 0, transfers: 0 };
        (0..nodes).for_each(|_| model.grow());
        for shard in 1..model.layout.shards.len() {
            model.seat(shard, model.layout.nodes[0].address.clone(), true);
        }
        model.layout.shards.iter_mut().for_each(|it| it.leader = Some(it.replicas[0].id));
        model.settle();
        (model.layout.is_forming, model.copies, model.transfers) = (false, 0, 0);
        model
    }

    fn seat(&mut self, shard: usize, address: String, is_voter: bool) {
        self.ids += 1;
        let replica = Replica { id: self.ids, address, is_voter, condition: Condition::Current };
        self.layout.shards[shard].replicas.push(replica);
    }

    fn grow(&mut self) {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let address = format!("n{:x}:7533", self.seed >> 16);
        self.seat(0, address.clone(), true);
        self.layout.nodes.push(Host { address, is_available: true, is_stopping: false });
    }

    /// Removes a node from shard 0, and returns the number of its other replicas.
    fn shrink(&mut self, node: usize) -> usize {
        let (held, address) = (self.loads(false)[node], self.layout.nodes.remove(node).address);
        let first = &mut self.layout.shards[0];
        first.replicas.retain(|it| it.address != address);
        if first.replicas.iter().all(|it| Some(it.id) != first.leader) {
            first.leader = Some(first.replicas[0].id);
        }
        held
    }

    /// Changes the condition of a node's replicas. Other voters take over from it.
    fn set(&mut self, node: usize, condition: Condition) {
        let host = &mut self.layout.nodes[node];
        host.is_available = condition != Condition::Offline;
        for (number, shard) in self.layout.shards.iter_mut().enumerate() {
            let Some(own) = shard.replicas.iter_mut().find(|it| it.address == host.address) else {
                continue;
            };
            if number > 0 || condition != Condition::Lost {
                own.condition = condition;
            }
            if shard.leader == Some(own.id) && condition != Condition::Current {
                let next = shard.replicas.iter().find(|it| it.address != host.address);
                shard.leader = next.map(|it| it.id);
            }
        }
    }

    fn take(&mut self, Step { shard, address, action }: Step) {
        let (number, wanted) = (usize::from(shard), self.wanted());
        let shard = &mut self.layout.shards[number];
        match action {
            Action::Add => {
                self.copies += 1;
                self.seat(number, address, false);
            }
            Action::Remove(id) => {
                shard.replicas.retain(|it| it.id != id);
                assert!(shard.leader != Some(id) && shard.replicas.len() >= wanted);
            }
            Action::Lead(id) => {
                self.transfers += 1;
                shard.leader = Some(id);
            }
        }
    }

    /// Takes the next steps, or else promotes the learners. Returns false if nothing has changed.
    fn advance(&mut self) -> bool {
        let steps = self.layout.plan(Duration::MAX).steps;
        if !steps.is_empty() {
            for step in steps {
                self.take(step);
            }
            return true;
        }
        let mut has_changed = false;
        for shard in &mut self.layout.shards {
            let new: Vec<_> = shard.learners().map(|it| it.address.clone()).collect();
            shard.replicas.retain(|it| !it.is_voter || !new.contains(&it.address));
            shard.replicas.iter_mut().for_each(|it| it.is_voter = true);
            has_changed |= !new.is_empty();
        }
        has_changed
    }

    fn wanted(&self) -> usize {
        self.layout.replicas.min(self.layout.nodes.len())
    }

    /// Returns the number of shards that each node leads, or of its replicas besides shard 0.
    fn loads(&self, of_leaders: bool) -> Vec<usize> {
        let load = |node: &Host| {
            let shards = self.layout.shards.iter().skip(usize::from(!of_leaders));
            let has = |shard: &&Shard| {
                let mut own = shard.replicas.iter().filter(|it| it.address == node.address);
                own.any(|it| !of_leaders || shard.leader == Some(it.id))
            };
            shards.filter(has).count()
        };
        self.layout.nodes.iter().map(load).collect()
    }

    /// Advances until nothing changes, and checks the caps.
    fn settle(&mut self) {
        assert!((0..500).any(|_| !self.advance()), "no end: {:?}", self.layout);
        assert!(self.layout.plan(Duration::ZERO).is_balanced, "{:?}", self.layout);
        let (nodes, shards) = (self.layout.nodes.len(), self.layout.shards.len());
        let (replicas, leaders) = (self.loads(false), self.loads(true));
        let total = (shards - 1) * self.wanted();
        assert_eq!((replicas.iter().sum(), leaders.iter().sum()), (total, shards));
        assert!(replicas.iter().all(|it| (total / nodes..=total.div_ceil(nodes)).contains(it)));
        assert!(leaders.iter().all(|it| *it <= shards.div_ceil(nodes)), "{:?}", self.layout);
    }
}

fn seeds() -> std::ops::Range<u64> {
    std::env::var("SOAK_SEED")
        .ok()
        .and_then(|it| it.parse::<u32>().ok())
        .map_or(0..6, |seed| u64::from(seed)..u64::from(seed) + 300)
}

#[test]
fn growing_and_shrinking_move_few_replicas() {
    for seed in seeds() {
        let mut model = Model::new(seed, 3, 12, 3);
        // The nodes arrive together, during the moves, or one after the other.
        for _ in 0..3 {
            model.grow();
            (0..[0, 7, 500][usize::try_from(seed % 3).unwrap()]).all(|_| model.advance());
        }
        model.settle();
        assert!(model.copies == 15 || seed % 3 > 0 && model.copies <= 22, "{}", model.copies);
        assert_eq!(model.loads(true), [2; 6]);
        model.copies = 0;
        let least = model.shrink(usize::try_from(seed % 6).unwrap());
        model.settle();
        assert!(2 * model.copies <= 3 * least, "seed {seed}: {} for {least}", model.copies);
    }
}

#[test]
fn every_size_reaches_its_caps() {
    for seed in seeds() {
        let number = usize::try_from(seed).unwrap();
        let (shards, replicas) = (2 + number * 7 % 15, [3, 5][number % 2]);
        let mut model = Model::new(seed, 1 + number * 5 % 8, shards, replicas);
        model.grow();
        model.settle();
        model.shrink(number % model.layout.nodes.len());
        model.settle();
    }
}

#[test]
fn an_offline_node_keeps_its_replicas_and_gets_its_share_of_leaders_back() {
    let mut model = Model::new(1, 6, 12, 3);
    model.set(2, Condition::Offline);
    assert_eq!(model.layout.plan(Duration::from_secs(29)).steps, []);
    while model.advance() {}
    assert!(model.loads(true).iter().all(|it| *it <= 3));
    model.set(2, Condition::Current);
    model.transfers = 0;
    assert_eq!(model.layout.plan(Duration::from_secs(2)).steps, []);
    model.settle();
    assert_eq!((model.copies, model.loads(true)), (0, vec![2; 6]));
    assert!(model.transfers <= 4, "{}", model.transfers);
}

#[test]
fn an_empty_node_gets_its_replicas_back_at_once() {
    let mut model = Model::new(2, 5, 12, 3);
    let held = model.loads(false)[3];
    model.set(3, Condition::Lost);
    assert_eq!(model.layout.plan(Duration::ZERO).steps.len(), held);
    model.settle();
    assert_eq!(model.copies, held);
}

#[test]
fn a_dead_node_is_drained_while_another_one_is_offline() {
    let mut model = Model::new(3, 7, 12, 5);
    model.set(0, Condition::Offline);
    model.set(1, Condition::Offline);
    let address = model.layout.nodes[0].address.clone();
    let held = model.shrink(0);
    assert!((0..500).any(|_| !model.advance()));
    let mut left = model.layout.shards.iter().flat_map(|it| &it.replicas);
    assert!(left.all(|it| it.address != address) && model.copies == held);
}

#[test]
fn the_shards_of_a_stopping_node_spread_out_and_shard_0_stays_where_it_was_put() {
    let mut model = Model::new(4, 3, 12, 3);
    let chosen = model.layout.shards[0].replicas[2].id;
    model.layout.shards[0].leader = Some(chosen);
    model.settle();
    assert_eq!((model.layout.shards[0].leader, model.transfers), (Some(chosen), 1));
    let node = &mut model.layout.nodes[1];
    (node.is_available, node.is_stopping) = (false, true);
    for shard in 0..12 {
        model.layout.shards[usize::from(shard)].leader = model.layout.leader_of(shard);
    }
    assert_eq!(model.loads(true), [6, 0, 6]);
}
