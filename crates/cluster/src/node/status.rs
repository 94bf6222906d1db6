//! Reports on the node and the cluster: to other nodes, to clients and to administrators.

use super::core::{Core, Member};
use super::members::{self, LAG_MAX};
use super::peers::Peer;
use super::watch::SKEW_MS_MAX;
use crate::files::identity::show;
use crate::net::messages::{Hello, Leading};
use crate::sync::lock;
use courant::cluster::{ClusterState, ClusterStatus, NodeRole, NodeStatus};
use courant::{Refusal, Refused};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Describes this node to another one.
pub(super) fn hello(core: &Core) -> Hello {
    let (member, leader) = (core.member(), *core.leader.borrow());
    let is_leading = core.leading.borrow().is_some();
    let leading = member.filter(|_| is_leading).map(|member| Leading {
        is_serving: core.is_serving(),
        // This is read first, so the list of members is at least as new.
        membership_index: member
            .metrics(|it| it.committed_membership_config.log_id().map_or(0, |id| id.index)),
        lags: members::lags(member),
    });
    Hello {
        address: core.options.address.clone(),
        cluster: member.map_or(0, |it| it.cluster),
        node: member.map_or(0, |it| it.id),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        format: courant_storage::FORMAT_VERSION,
        peers: core.options.peers.clone(),
        has_data: core.has_data,
        wall_ms: core.clock.local_ms(),
        engine_ms: member.and_then(|it| it.machine.handle()).map_or(0, |it| it.engine_ms()),
        applied: member.map_or(0, |it| it.machine.applied()),
        leader: leader.and_then(|id| core.address_of(id)).unwrap_or_default(),
        leading,
        users: lock(&core.users).clone(),
        is_disk_low: core.health.is_disk_low.load(Ordering::Relaxed),
        is_repairing: core.corruption().is_some(),
        is_stopping: *core.stopping.borrow(),
    }
}

/// Returns the ID of the leader if it is online and accepts clients.
pub(super) fn serving_leader(core: &Core) -> Option<u64> {
    if core.is_serving() {
        return Some(core.member()?.id);
    }
    let leader = (*core.leader.borrow())?;
    core.peers.member(leader)?.leading.as_ref()?.is_serving.then_some(leader)
}

/// Returns true if there is a leader, this node has caught up, and no node is joining.
pub(super) fn is_settled(core: &Core) -> bool {
    let is_complete = |member: &Member| member.membership().membership().learner_ids().count() == 0;
    serving_leader(core).is_some() && core.is_caught_up() && core.member().is_some_and(is_complete)
}

/// Returns the state of a cluster without a leader, and what to do about it.
fn without_leader(core: &Core) -> (ClusterState, String) {
    let member =
        core.member().filter(|it| it.voters().contains(&it.id) && !members::is_forming(core, it));
    let Some(member) = member else {
        let reason = lock(&core.health.waiting).clone();
        let reason = reason.unwrap_or_else(|| "waiting for all nodes to copy the data".to_owned());
        return (ClusterState::Forming, format!("no leader: {reason}"));
    };
    let (voters, online) = (member.voters().len(), core.online_voters(member).len());
    if online > voters / 2 {
        let text = "no leader: the nodes are electing one; try again in a few seconds";
        return (ClusterState::NoLeader, text.to_owned());
    }
    let text = format!(
        "no majority: {} reaches {online} of {voters} members, and needs {}; start the other nodes \
         or repair the network",
        core.options.address,
        voters / 2 + 1
    );
    (ClusterState::NoMajority, text)
}

/// Returns the error for a client that has waited for a leader in vain.
pub(super) fn no_leader(core: &Core) -> Refused {
    Refused { refusal: Refusal::NoLeader, sentence: without_leader(core).1 }
}

/// Returns the reason why a load balancer should prefer other nodes, if there is one.
pub(super) fn unready(core: &Core) -> Option<String> {
    let reason = if *core.stopping.borrow() {
        "the node is shutting down"
    } else if serving_leader(core).is_none() {
        return Some(without_leader(core).1);
    } else if !core.member().is_some_and(|member| member.voters().contains(&member.id)) {
        "the node is joining the cluster"
    } else if core.corruption().is_some() && !core.is_serving() {
        "the node is repairing its data"
    } else if !core.is_caught_up() && !core.is_serving() {
        "the node is catching up with the leader"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns the status of the cluster.
pub(super) fn report(core: &Core) -> ClusterStatus {
    let (member, peers, leader) = (core.member(), core.peers.all(), serving_leader(core));
    let mut status = ClusterStatus::default();
    status.id = member.map(|it| show(it.cluster));
    status.node = Some(core.options.address.clone());
    status.leader = leader.and_then(|id| core.address_of(id));
    status.term = member.map_or(0, |it| it.metrics(|metrics| metrics.current_term));
    status.leader_changes = core.health.leader_changes.load(Ordering::Relaxed);
    status.repairs = core.health.repairs.load(Ordering::Relaxed);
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
    status.state = if leader.is_none() {
        let (state, problem) = without_leader(core);
        status.problems.push(problem);
        state
    } else if status.nodes.iter().all(is_healthy) && unready(core).is_none() {
        ClusterState::Healthy
    } else {
        ClusterState::Degraded
    };
    status.problems.extend(status.nodes.iter().flat_map(|it| problems(it, peers.get(&it.address))));
    if leader.is_some() && core.clock.agreed_ms().is_none() {
        let problem =
            "schedules are paused because no majority of the clocks agrees; synchronize them";
        status.problems.push(problem.to_owned());
    }
    status
}

fn nodes(core: &Core, peers: &BTreeMap<String, Peer>, leader: Option<u64>) -> Vec<NodeStatus> {
    let own = hello(core);
    let membership = core.member().map(Member::membership).unwrap_or_default();
    let mut all: Vec<_> = membership.nodes().map(|(id, node)| (node.addr.clone(), *id)).collect();
    let is_member = |address: &&String| membership.nodes().any(|(_, node)| node.addr == **address);
    all.extend(core.options.peers.iter().filter(|it| !is_member(it)).map(|it| (it.clone(), 0)));
    all.sort();
    let reported = leader.and_then(|id| core.peers.member(id));
    let leading = reported.as_deref().unwrap_or(&own).leading.as_ref();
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
            node.users_differ = hello.users != own.users;
            (node.disk_low, node.repairing) = (hello.is_disk_low, hello.is_repairing);
        }
        node.address = address;
        node
    };
    all.into_iter().map(describe).collect()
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
