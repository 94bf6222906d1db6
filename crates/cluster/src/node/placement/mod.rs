//! Decides the next steps toward a balanced placement. The result depends only on the arguments.
//!
//! The goal is the most even placement that needs the fewest moves from the present one, and
//! rendezvous hashing chooses among equally good goals. Every step brings the goal closer by one
//! move, so no plan has to be stored, and a new leader of shard 0 continues where the last one was.

mod assign;
#[cfg(test)]
mod tests;

use self::assign::{Costs, assign};
use courant::OrderBy as _;
use std::time::Duration;

/// How long the nodes and leaders must have been stable before a move that only improves balance.
const CALM: Duration = Duration::from_secs(3);
/// The same while a node is unavailable. It may be restarting, and would then take its shards back.
const LONG_CALM: Duration = Duration::from_secs(30);
/// Each cost exceeds the sum of all smaller ones in a placement. Hashes have 20 bits.
const LEADER_COST: i64 = 1 << 28;
const MOVE_COST: i64 = 1 << 36;
const SHARD_0_COST: i64 = 1 << 42;

/// The present placement.
#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    /// The nodes of the cluster. Replicas at any other address have to be moved.
    pub(super) nodes: Vec<Host>,
    pub(super) shards: Vec<Shard>,
    /// The configured number of replicas.
    pub(super) replicas: usize,
    /// Whether the cluster is new and has no clients, so that all steps can run at once.
    pub(super) is_forming: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    pub(super) address: String,
    /// Whether the node can take more replicas and leaders.
    pub(super) is_available: bool,
    pub(super) is_stopping: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Shard {
    pub(super) leader: Option<u64>,
    pub(super) replicas: Vec<Replica>,
}

#[derive(Debug, Clone)]
pub(super) struct Replica {
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) is_voter: bool,
    pub(super) condition: Condition,
}

/// The condition of a replica, from the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// Its node is online, but no longer has it.
    Lost,
    Offline,
    Repairing,
    Behind,
    Current,
}

/// A change to one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) shard: u16,
    pub(super) address: String,
    pub(super) action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Create a replica, which becomes a voter when it has caught up.
    Add,
    Remove(u64),
    Lead(u64),
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The steps that can run now, all at once.
    pub(super) steps: Vec<Step>,
    pub(super) is_balanced: bool,
}

impl Shard {
    fn voters(&self) -> impl Iterator<Item = &Replica> + Clone {
        self.replicas.iter().filter(|replica| replica.is_voter)
    }

    pub(super) fn learners(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| !replica.is_voter)
    }

    fn is_led_by(&self, replica: &Replica) -> bool {
        self.leader == Some(replica.id)
    }

    fn at(&self, address: &str) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.address == address)
    }
}

impl Replica {
    fn step(&self, shard: u16, action: impl FnOnce(u64) -> Action) -> Step {
        Step { shard, address: self.address.clone(), action: action(self.id) }
    }
}

impl Layout {
    /// Returns the shards with their numbers.
    pub(super) fn numbered(&self) -> impl Iterator<Item = (u16, &Shard)> + Clone {
        (0..).zip(&self.shards)
    }

    fn node(&self, replica: &Replica) -> Option<&Host> {
        self.nodes.iter().find(|node| node.address == replica.address)
    }

    fn wanted(&self) -> usize {
        self.replicas.min(self.nodes.len())
    }

    /// Returns the addresses that each shard should be on. Shard 0 stays where it is.
    fn goals(&self) -> Vec<Vec<&str>> {
        let costs = |(number, shard): (u16, &Shard)| -> Costs {
            let cost = |node: &Host| match shard.at(&node.address) {
                Some(replica) if shard.is_led_by(replica) => Some(0),
                Some(_) => Some(LEADER_COST),
                None => node.is_available.then_some(MOVE_COST + LEADER_COST),
            };
            self.nodes.iter().map(|node| Some(cost(node)? + hash(number, &node.address))).collect()
        };
        let chosen = assign(&self.numbered().skip(1).map(costs).collect::<Vec<_>>(), self.wanted());
        let all = (0..self.nodes.len()).collect::<Vec<_>>();
        let addresses = |nodes: Vec<usize>| {
            nodes.into_iter().map(|it| &self.nodes[it].address[..]).collect::<Vec<_>>()
        };
        std::iter::once(all).chain(chosen).map(addresses).collect()
    }

    /// Returns the voter that a shard with too many should lose next.
    fn surplus<'l>(&self, shard: &'l Shard, goal: &[&str]) -> Option<&'l Replica> {
        let unwanted = shard.voters().filter(|it| !goal.contains(&&it.address[..]));
        let first =
            unwanted.min_by_key(|it| (shard.is_led_by(it), self.node(it).is_some(), it.condition));
        first.filter(|_| shard.voters().count() > self.wanted())
    }

    /// Returns the voter that should lead each shard.
    fn leaders(&self, goals: &[Vec<&str>]) -> Vec<Option<&Replica>> {
        let costs = |(number, shard): (u16, &Shard)| -> Costs {
            let goal = &goals[usize::from(number)];
            let surplus = self.surplus(shard, goal).filter(|_| number != 0).map(|it| it.id);
            let cost = |node: &Host| {
                let voter = shard.voters().find(|it| it.address == node.address)?;
                if node.is_stopping || Some(voter.id) == surplus {
                    return None;
                }
                let is_fit = node.is_available && voter.condition >= Condition::Behind;
                let of_move = if number == 0 { SHARD_0_COST } else { MOVE_COST };
                let cost = if shard.is_led_by(voter) { Some(0) } else { is_fit.then_some(of_move) };
                Some(cost? + hash(number, &node.address))
            };
            self.nodes.iter().map(cost).collect()
        };
        let chosen = assign(&self.numbered().map(costs).collect::<Vec<_>>(), 1);
        let leaders = self.shards.iter().zip(chosen).map(|(shard, nodes)| {
            let address = &self.nodes[*nodes.first()?].address;
            shard.voters().find(|voter| voter.address == *address)
        });
        leaders.collect()
    }

    /// Returns the voter that should lead a shard, if it can take over now.
    pub(super) fn leader_of(&self, shard: u16) -> Option<u64> {
        let leader = (*self.leaders(&self.goals()).get(usize::from(shard))?)?;
        (leader.condition == Condition::Current).then_some(leader.id)
    }

    /// Returns the steps that restore lost replicas, and that remove those that are not needed.
    fn repairs(&self, number: u16, shard: &Shard, goal: &[&str], calm: Duration) -> Vec<Step> {
        let mut steps = Vec::new();
        for replica in &shard.replicas {
            let (node, is_lost) = (self.node(replica), replica.condition == Condition::Lost);
            let is_stuck = node.is_none_or(|node| !node.is_available && calm >= LONG_CALM);
            let mut learners = shard.learners().filter(|it| it.condition != Condition::Lost);
            let is_replaced = learners.any(|it| it.address == replica.address);
            if !replica.is_voter && is_stuck {
                steps.push(replica.step(number, Action::Remove));
            } else if is_lost && node.is_some() && !is_replaced {
                steps.push(replica.step(number, |_| Action::Add));
            }
        }
        let is_expendable = |surplus: &&Replica| {
            let mut others = shard.voters().filter(|voter| voter.id != surplus.id);
            let is_useless =
                self.node(surplus).is_none() || surplus.condition <= Condition::Offline;
            !shard.is_led_by(surplus)
                && (is_useless || others.all(|voter| voter.condition == Condition::Current))
        };
        if steps.is_empty() && shard.learners().next().is_none() {
            let surplus = self.surplus(shard, goal).filter(is_expendable);
            steps.extend(surplus.map(|it| it.step(number, Action::Remove)));
        }
        steps
    }

    /// Returns the replicas to create. Those of shards that have too few are first, and marked.
    fn additions(&self, goals: &[Vec<&str>]) -> Vec<(bool, Step)> {
        let mut all = Vec::new();
        for (number, shard) in self.numbered().skip(1).filter(|(_, it)| it.leader.is_some()) {
            let is_short = shard.voters().filter_map(|it| self.node(it)).count() < self.wanted();
            for address in goals[usize::from(number)].iter().filter(|it| shard.at(it).is_none()) {
                let address = (*address).to_owned();
                all.push((is_short, Step { shard: number, address, action: Action::Add }));
            }
        }
        all.order_by_key(|(is_short, _)| !is_short);
        all
    }

    /// Returns true if the voters of every shard are those of its goal.
    fn is_placed(&self, goals: &[Vec<&str>]) -> bool {
        self.shards.iter().zip(goals).skip(1).all(|(shard, goal)| {
            let is_kept = |it: &Replica| {
                it.is_voter && it.condition != Condition::Lost && goal.contains(&&it.address[..])
            };
            shard.replicas.len() == self.wanted() && shard.replicas.iter().all(is_kept)
        })
    }

    /// Returns the next steps. `calm` is the time for which the nodes and leaders have been stable.
    pub(super) fn plan(&self, calm: Duration) -> Plan {
        let is_complete = self.nodes.iter().all(|node| node.is_available);
        let Some(first) = self.shards.first().filter(|_| is_complete || !self.is_forming) else {
            return Plan::default();
        };
        let is_growing =
            !self.is_forming && first.learners().any(|it| it.condition > Condition::Offline);
        let is_led = self.shards.iter().all(|shard| shard.leader.is_some());
        let is_calm = self.is_forming || calm >= if is_complete { CALM } else { LONG_CALM };
        let may_balance = is_led && is_calm && !is_growing;
        let (goals, mut steps) = (self.goals(), Vec::new());
        for (number, shard) in self.numbered().skip(1).filter(|(_, it)| it.leader.is_some()) {
            steps.extend(self.repairs(number, shard, &goals[usize::from(number)], calm));
        }
        let mut others = self.shards.iter().skip(1);
        let is_copying = others.clone().any(|it| it.leader.is_some() && it.learners().count() > 0);
        let has_surplus = others.any(|shard| shard.voters().count() > self.wanted());
        let is_idle = steps.is_empty() && !is_copying && !has_surplus;
        let mut additions = self.additions(&goals).into_iter();
        if self.is_forming {
            steps.extend(additions.map(|(_, step)| step));
        } else if let Some((is_short, step)) = additions.next() {
            let may_add =
                if is_short { !is_copying } else { is_idle && may_balance && is_complete };
            steps.extend(may_add.then_some(step));
        }
        // Each change of a leader interrupts clients, so these run together, and last if they can.
        let is_placed = self.is_placed(&goals);
        let may_lead = may_balance && (is_placed || !is_complete && steps.is_empty());
        let mut is_balanced = is_led && is_placed && !is_growing;
        for ((number, shard), next) in self.numbered().zip(self.leaders(&goals)) {
            let leader = shard.voters().find(|voter| shard.is_led_by(voter));
            let Some((leader, next)) = leader.zip(next).filter(|(a, b)| a.id != b.id) else {
                continue;
            };
            is_balanced = false;
            let surplus = self.surplus(shard, &goals[usize::from(number)]);
            let is_leaving =
                self.node(leader).is_none() || surplus.is_some_and(|it| it.id == leader.id);
            if next.condition == Condition::Current && (may_lead || is_leaving && number != 0) {
                steps.push(next.step(number, Action::Lead));
            }
        }
        Plan { steps, is_balanced }
    }
}

/// Returns the rendezvous hash of a shard and a node, which has 20 bits. Lower is better.
fn hash(shard: u16, address: &str) -> i64 {
    let mix = |hash: u64, byte: u8| {
        let hash = (hash ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash ^ (hash >> 32)
    };
    (address.bytes().chain(shard.to_le_bytes()).fold(1, mix) >> 44).cast_signed()
}
