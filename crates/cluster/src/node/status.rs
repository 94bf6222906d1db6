//! Reports on the node and the cluster, to clients and to administrators.

use super::core::Core;
use super::member::Member;
use super::members::{self, LAG_MAX};
use super::peers::Peer;
use super::view::{self, View};
use super::watch::SKEW_MS_MAX;
use super::{balance, fitness, reach};
use crate::files::identity::show;
use crate::net::messages::{Hello, Seat};
use courant::OrderBy as _;
use courant::cluster::{
    ClusterState, ClusterStatus, NodeRole, NodeStatus, ReplicaStatus, ShardStatus,
};
use courant::{Refusal, Refused};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// The states of a member's cluster, from the best to the worst.
const STATES: [ClusterState; 5] = [
    ClusterState::Healthy,
    ClusterState::Degraded,
    ClusterState::NoLeader,
    ClusterState::NoMajority,
    ClusterState::Forming,
];

/// Returns the ID of a shard's leader if it is online and accepts clients.
pub(super) fn serving_leader(core: &Core, shard: u16) -> Option<u64> {
    if let Some(member) = core.member(shard).filter(|member| member.is_serving()) {
        return Some(member.id);
    }
    let leader = core.leader(shard)?;
    core.peers.member(leader)?.leading.as_ref()?.is_serving.then_some(leader)
}

/// Returns true if a shard has a leader and, if this node has a replica of it, that has caught up
/// and no other one is joining.
pub(super) fn is_settled(core: &Core, shard: u16) -> bool {
    let is_current = |member: &Member| {
        member.is_caught_up() && member.membership().membership().non_write_voter_ids().count() == 0
    };
    serving_leader(core, shard).is_some()
        && core.member(shard).map_or(shard != 0, |member| is_current(&member))
}

/// Returns true if a shard has elected a leader while one of the nodes is offline.
fn is_resuming(core: &Core, shard: u16) -> bool {
    let is_elected = core.member(shard).is_some_and(|it| it.is_leading())
        || core.peers.leader(shard).is_some_and(|it| Some(it.node) == core.leader(shard));
    is_elected && core.peers.all().values().any(|it| it.online().is_none())
}

/// Returns the state of a shard without a leader, and what to do about it.
fn without_leader(core: &Core, shard: u16) -> (ClusterState, String) {
    let is_formed = |it: &Member| it.voters().contains(&it.id) && !members::is_forming(core, it);
    let Some(first) = core.member(0).filter(|member| is_formed(member)) else {
        let reason = core.waiting.lock().clone();
        let reason = reason.unwrap_or_else(|| "waiting for all nodes to copy the data".to_owned());
        return (ClusterState::Forming, format!("no leader: {reason}"));
    };
    let (voters, online) = if shard == 0 {
        (first.voters().len(), core.online_voters(&first).len())
    } else {
        let view = View::of(core);
        let voters = view.seats(shard).iter().filter(|seat| seat.is_voter);
        let online = voters.clone().filter(|seat| view.member(seat).is_some()).count();
        let known = Some(voters.count()).filter(|count| *count > 0);
        (known.unwrap_or(core.options.replicas.into()), online)
    };
    let of = core.label(shard).map_or_default(|shard| format!(" for shard {shard}"));
    if online > voters / 2 && is_resuming(core, shard) {
        let text = format!(
            "no leader{of}: the new one is waiting for a node that does not respond; try again in \
             a few seconds"
        );
        return (ClusterState::NoLeader, text);
    }
    if online > voters / 2 {
        let is_slow = View::of(core).0.iter().any(|it| it.sync_ms >= fitness::SLOW_SYNC_MS);
        let advice = if is_slow {
            "slow disks delay that, so check them"
        } else {
            "try again in a few seconds"
        };
        let text = format!("no leader{of}: the nodes are electing one; {advice}");
        return (ClusterState::NoLeader, text);
    }
    let text = format!(
        "no majority{of}: {} reaches {online} of {voters} members, and needs {}; start the other \
         nodes or repair the network",
        core.options.address,
        voters / 2 + 1
    );
    (ClusterState::NoMajority, text)
}

/// Returns the error for a client that has waited for the leader of a shard in vain.
pub(super) fn no_leader(core: &Core, shard: u16) -> Refused {
    Refused { refusal: Refusal::NoLeader, sentence: without_leader(core, shard).1 }
}

/// Returns the reason why a load balancer should prefer other nodes, if there is one.
pub(super) fn unready(core: &Core) -> Option<String> {
    // If all disks are that slow, a load balancer has no better node.
    let others = core.peers.online();
    let is_shared = |reason| {
        reason == fitness::STALLED
            && !others.is_empty()
            && others.iter().all(|it| it.impairment.is_some())
    };
    if let Some(reason) = fitness::impairment(core).filter(|reason| !is_shared(*reason)) {
        return Some(format!("the node {reason}"));
    }
    // No other node could serve a shard without a majority, and clients still need the others.
    let is_lost = |shard| {
        shard > 0
            && serving_leader(core, shard).is_none()
            && without_leader(core, shard).0 == ClusterState::NoMajority
    };
    let needed: Vec<_> = core.used_shards().filter(|shard| !is_lost(*shard)).collect();
    // A leader that waits for a silent node already accepts connections and publishes.
    let has_leader = |shard| {
        serving_leader(core, shard).is_some()
            || is_resuming(core, shard) && without_leader(core, shard).0 == ClusterState::NoLeader
    };
    if let Some(shard) = needed.iter().find(|shard| !has_leader(**shard)) {
        return Some(without_leader(core, *shard).1);
    }
    let first = core.member(0);
    let reason = match first.as_deref() {
        Some(first) if first.is_removed() => Some("the node is leaving the cluster"),
        Some(first) if first.is_voter() => unfit(first),
        _ => Some("the node is joining the cluster"),
    };
    if reason.is_some() || !core.is_sharded() {
        return reason.map(str::to_owned);
    }
    // A shard relies on its voters only, so a replica that is moving here does not count.
    let view = View::of(core);
    needed.into_iter().skip(1).find_map(|shard| {
        let is_own = |seat: &&Seat| seat.is_voter && seat.address == core.options.address;
        let seat = view.seats(shard).iter().find(is_own)?;
        let member = core.member(shard).filter(|member| member.id == seat.node);
        let reason =
            member.map_or(Some("the node is restoring a lost replica"), |it| unfit(&it))?;
        Some(format!("shard {shard}: {reason}"))
    })
}

/// Returns the reason why a voter could not take over, if there is one.
fn unfit(member: &Member) -> Option<&'static str> {
    if member.is_serving() {
        None
    } else if member.is_corrupt() {
        Some("the node is repairing its data")
    } else if member.health.contacted.lock().is_none() {
        Some("the node has had no heartbeat from the leader; check that the others can reach it")
    } else {
        (!member.is_caught_up()).then_some("the node is catching up with the leader")
    }
}

/// Returns the status of the cluster.
pub(super) fn report(core: &Core) -> ClusterStatus {
    let (member, peers, leader) = (core.member(0), core.peers.all(), serving_leader(core, 0));
    let mut status = ClusterStatus::default();
    status.id = core.cluster.get().copied().map(show);
    status.node = Some(core.options.address.clone());
    status.leader = leader.and_then(|id| core.address_of(id));
    status.term = member.map_or(0, |it| it.metrics(|metrics| metrics.current_term));
    status.leader_changes = core.counts.leader_changes.load(Ordering::Relaxed);
    status.repairs = core.counts.repairs.load(Ordering::Relaxed);
    status.nodes = nodes(core, &peers, leader);
    let is_healthy = |node: &NodeStatus| {
        let is_current = node.online && !node.repairing && node.lag.is_none_or(|it| it <= LAG_MAX);
        match node.role {
            // A configured peer that is online is about to join.
            NodeRole::Peer => !node.online,
            NodeRole::Joining => false,
            _ => is_current,
        }
    };
    let view = View::of(core);
    let cut_links = reach::cut_links(&view);
    let is_fit =
        view.0.iter().all(|it| it.impairment.is_none() && !it.has_diverged) && cut_links.is_empty();
    status.state = if leader.is_none() {
        let (state, problem) = without_leader(core, 0);
        status.problems.push(problem);
        state
    } else if is_fit && status.nodes.iter().all(is_healthy) && unready(core).is_none() {
        ClusterState::Healthy
    } else {
        ClusterState::Degraded
    };
    status.problems.extend(cut_links.iter().map(|[one, other]| {
        format!("{one} and {other} are running, but cannot reach each other; repair the network")
    }));
    let cut_off = core.peers.cut_off();
    let others = status.nodes.iter().filter(|it| !cut_off.contains(&it.address));
    status.problems.extend(others.flat_map(|it| problems(it, peers.get(&it.address))));
    status.problems.extend(view.0.iter().flat_map(|hello| reported(core, hello)));
    let members = status.nodes.iter().filter(|it| it.role != NodeRole::Peer).count();
    if leader.is_some() && members < core.options.peers.len().min(3) {
        let problem = "the cluster has fewer than 3 members, so it cannot survive the loss of one; \
                       add nodes, or take the removed ones out of cluster.peers";
        status.problems.push(problem.to_owned());
    }
    if leader.is_some() && core.clock.agreed_ms().is_none() {
        let problem =
            "schedules are paused because no majority of the clocks agrees; synchronize them";
        status.problems.push(problem.to_owned());
    }
    if core.is_sharded() {
        describe_shards(core, &mut status);
    }
    status
}

/// Completes the status of a cluster that has several shards.
fn describe_shards(core: &Core, status: &mut ClusterStatus) {
    let view = View::of(core);
    for shard in core.shards() {
        let (mut item, leader) = (ShardStatus::default(), serving_leader(core, shard));
        item.shard = shard;
        item.leader = leader.and_then(|id| core.address_of(id));
        item.term = view.shard(shard).map_or(0, |report| report.term);
        let seats = view.seats(shard).iter();
        item.replicas = seats.map(|seat| replica(&view, shard, seat, leader)).collect();
        item.replicas.order_by(|a, b| a.address.cmp(&b.address));
        let is_healthy = |it: &ReplicaStatus| {
            let is_current = it.online && !it.repairing && it.lag.is_none_or(|it| it <= LAG_MAX);
            is_current && it.role != NodeRole::Joining
        };
        item.state = if !core.used_shards().contains(&shard) {
            ClusterState::Forming
        } else if leader.is_none() {
            let (state, problem) = without_leader(core, shard);
            if !status.problems.contains(&problem) {
                status.problems.push(problem);
            }
            state
        } else if item.replicas.iter().all(is_healthy) {
            ClusterState::Healthy
        } else {
            ClusterState::Degraded
        };
        let rank = |state| STATES.iter().position(|it| *it == state);
        let state =
            if core.used_shards().contains(&shard) { item.state } else { ClusterState::Degraded };
        status.state = std::cmp::max_by_key(status.state, state, |it| rank(*it));
        status.shards.push(item);
    }
    if core.used_shards() != core.shards() {
        status.problems.push(super::growth::UNFINISHED.to_owned());
    }
    let is_node = |address: &&String| view.seats(0).iter().any(|seat| seat.address == **address);
    let used = core.shards().flat_map(|shard| view.seats(shard)).map(|seat| &seat.address);
    let removed: BTreeSet<_> = used.filter(|it| status.leader.is_some() && !is_node(it)).collect();
    status.problems.extend(removed.into_iter().map(|address| {
        format!(
            "{address} was removed, but its replicas are still being moved; if it is running, \
             leave it running until it stops by itself"
        )
    }));
    status.placement = Some(balance::status(core, &view));
}

fn replica(view: &View, shard: u16, seat: &Seat, leader: Option<u64>) -> ReplicaStatus {
    let (mut replica, report) = (ReplicaStatus::default(), view.member(seat));
    replica.address.clone_from(&seat.address);
    replica.role = match seat {
        _ if Some(seat.node) == leader => NodeRole::Leader,
        Seat { is_voter: true, .. } => NodeRole::Follower,
        _ => NodeRole::Joining,
    };
    replica.online = report.is_some();
    replica.applied_index = report.and_then(|report| report.applied.checked_sub(1));
    replica.lag = view.lag(shard, seat);
    replica.repairing = report.is_some_and(|report| report.is_repairing);
    replica
}

fn nodes(core: &Core, peers: &BTreeMap<String, Peer>, leader: Option<u64>) -> Vec<NodeStatus> {
    let own = view::hello(core);
    let membership = core.member(0).map_or_default(|member| member.membership());
    let mut all: Vec<_> = membership.nodes().map(|(id, node)| (node.addr.clone(), *id)).collect();
    let is_member = |address: &&String| membership.nodes().any(|(_, node)| node.addr == **address);
    all.extend(core.options.peers.iter().filter(|it| !is_member(it)).map(|it| (it.clone(), 0)));
    all.sort();
    let reported = leader.and_then(|id| core.peers.member(id));
    let leading = reported.as_deref().map_or(&own.leading, |it| &it.leading).as_ref();
    let describe = |(address, id): (String, u64)| {
        let (peer, is_own) = (peers.get(&address), address == own.address);
        let hello = if is_own { Some(&own) } else { peer.and_then(|it| it.hello.as_deref()) };
        let hello = hello.filter(|hello| id == 0 || hello.node == id);
        let mut node = NodeStatus::default();
        node.role = match id {
            0 => NodeRole::Peer,
            _ if Some(id) == leader => NodeRole::Leader,
            _ if membership.voter_ids().any(|voter| voter == id) => NodeRole::Follower,
            _ => NodeRole::Joining,
        };
        node.id = (id != 0).then(|| show(id));
        node.lag = leading.and_then(|it| it.lags.get(&id).copied());
        if let Some(hello) = hello {
            node.online = is_own || peer.is_some_and(|peer| peer.online().is_some());
            node.version = Some(hello.version.clone());
            node.applied_index = hello.applied.checked_sub(1);
            let wall_ms = if is_own { Some(own.wall_ms) } else { peer.and_then(Peer::wall_ms) };
            node.clock_skew_ms = wall_ms.map(|ms| ms.wrapping_sub(own.wall_ms).cast_signed());
            (node.disk_free_bytes, node.memory_bytes) = (hello.free_bytes, hello.memory_bytes);
            node.disk_capacity_bytes = hello.capacity_bytes;
            node.users_differ = hello.users != own.users;
            (node.disk_low, node.repairing) = (hello.is_disk_low, hello.is_repairing);
        }
        node.address = address;
        node
    };
    all.into_iter().map(describe).collect()
}

/// Returns the problems that a node's own report shows.
fn reported(core: &Core, hello: &Hello) -> Vec<String> {
    let mut all: Vec<_> = hello.impairment.iter().cloned().collect();
    if all.is_empty() && hello.sync_ms >= fitness::SLOW_SYNC_MS {
        all.push(format!("has a slow disk: a sync takes {} ms; check its volume", hello.sync_ms));
    }
    if hello.has_diverged {
        let problem = "had confirmed data that the cluster has lost, and keeps it under `diverged` \
                       in its data directory; move that copy elsewhere, and run `courant cluster \
                       recover` on it to read its messages";
        all.push(problem.to_owned());
    }
    for (key, ours) in &*core.settings.lock() {
        if let Some(theirs) = hello.settings.get(key).filter(|theirs| *theirs != ours) {
            all.push(format!(
                "has {key} = {theirs}, but this node has {ours}; use the same value on all nodes"
            ));
        }
    }
    all.iter().map(|text| format!("{} {text}", hello.address)).collect()
}

/// Returns the problems of one node, each with a fix.
fn problems(node: &NodeStatus, peer: Option<&Peer>) -> Vec<String> {
    let address = &node.address;
    if let Some(Peer { error: Some(error), is_misconfigured: true, .. }) = peer {
        return vec![format!("cannot use the node at {address}: {error}")];
    }
    let is_replaced = node.id.is_some() && !node.online;
    if is_replaced && peer.is_some_and(|peer| peer.online().is_some()) {
        return vec![format!(
            "{address} has lost its data, and gets a new copy once there is a leader; if a \
             majority has lost its data, see `courant cluster recover --help`"
        )];
    }
    let skew_s = node.clock_skew_ms.map_or(0, i64::unsigned_abs) / 1000;
    let skew = format!("has a clock that differs by {skew_s} seconds; synchronize the clocks");
    let (is_member, is_online) = (node.role != NodeRole::Peer, node.online);
    let all = [
        (
            is_member && !is_online,
            "is offline; start it, replace it, or remove it from the cluster",
        ),
        (
            is_online && node.repairing,
            "has corrupt data and needs a copy from a healthy node; check its disk",
        ),
        (
            is_online && node.disk_low,
            "is low on disk space; consume messages or enlarge its volume",
        ),
        (
            is_online && node.users_differ,
            "has different users or roles; use the same ones on all nodes",
        ),
        (is_online && skew_s > SKEW_MS_MAX / 1000, &skew),
    ];
    all.into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| format!("{address} {text}"))
        .collect()
}
