//! Changes of the membership and of the leader, in the Raft group of one shard.
//!
//! A new member is a learner until it has caught up. It then becomes a voter, and replaces the
//! voter that had its address.

use super::core::Core;
use super::member::Member;
use super::{fitness, peers, reach, watch};
use crate::error::ClusterError;
use crate::files::identity::show;
use crate::net::messages::{Hello, Join, Method, Number};
use crate::net::wire::Target;
use crate::options::NODES_MAX;
use courant::OrderBy as _;
use openraft::{BasicNode, ChangeMembers};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;

const POLL: Duration = Duration::from_millis(200);
/// The number of missing entries up to which a member counts as caught up.
pub(super) const LAG_MAX: u64 = 100;

/// Runs until the leader has added a new member to its group.
pub(super) async fn join(core: &Core, member: &Member) -> Result<(), ClusterError> {
    while member.identity.lock().joined.is_none() {
        match ask_to_join(core, member).await {
            Ok(index) => member.update_identity(|identity| identity.joined = Some(index)).await?,
            Err(reason) => {
                if member.shard == 0 {
                    core.wait_for(format!("waiting to join the cluster: {reason}"));
                }
                sleep(POLL).await;
            }
        }
    }
    if member.shard == 0 {
        *core.waiting.lock() = None;
    }
    Ok(())
}

/// Asks the leader to add this member. Returns the index of the entry that did so.
async fn ask_to_join(core: &Core, member: &Member) -> Result<u64, String> {
    if fitness::lacks_users(core) {
        return Err(format!("this node {}", fitness::NO_USERS));
    }
    let (cluster, shard) = (core.cluster(), member.shard);
    let leader = core.peers.leader(shard).map(|it| it.host.address.clone()).or_else(|| {
        let online = core.peers.online();
        let known = online.iter().find(|hello| shard == 0 && !hello.leader.is_empty());
        known.map(|hello| hello.leader.clone())
    });
    let client = core.channels.to(&leader.ok_or("it has no leader")?, Target { cluster, node: 0 });
    let address = core.options.address.clone();
    let request = Join { node: member.id, address, shard: shard.into() };
    let joined = timeout(core.timers().patience(), client.call(Method::Join, request)).await;
    let joined = joined.map_err(|_| "the leader does not respond")?;
    joined.map(|Number { value }| value).map_err(|status| status.message().to_owned())
}

/// Promotes the learners that have caught up, while this member leads.
pub(super) async fn promote(core: &Core, member: &Member) -> Result<(), ClusterError> {
    let mut leading = member.role.leading.subscribe();
    loop {
        drop(leading.wait_for(Option::is_some).await);
        let changing = member.role.changing.lock().await;
        if let Some(voters) = next_voters(core, member) {
            let addresses: Vec<_> = voters.iter().filter_map(|id| core.address_of(*id)).collect();
            if change(core, member, ChangeMembers::ReplaceAllVoters(voters)).await.is_ok() {
                let (shard, members) = (core.label(member.shard), addresses.join(","));
                tracing::info!(shard, members, "the cluster's members have changed");
            }
        }
        drop(changing);
        if member.identity.lock().founders > 1 && member.voters().len() > 1 {
            member.update_identity(|identity| identity.founders = 0).await?;
        }
        sleep(POLL).await;
    }
}

/// Returns true while a new group waits for its members. Until they have joined, a confirm would
/// mean only one copy.
pub(super) fn is_forming(core: &Core, member: &Member) -> bool {
    founders(core, member) > 1 && member.voters().len() == 1
}

/// Returns true while a new cluster places its shards. Shard 0 forms last, and no shard serves
/// before that, so that the first clients are not interrupted by those moves.
pub(super) fn is_held(core: &Core) -> bool {
    let is_reported = || {
        let leader = core.peers.leader(0);
        leader.is_some_and(|it| it.leading.as_ref().is_some_and(|leading| leading.is_forming))
    };
    core.is_sharded()
        && core
            .member(0)
            .is_some_and(|first| is_forming(core, &first) || !first.is_voter() && is_reported())
}

fn founders(core: &Core, member: &Member) -> usize {
    let most = if member.shard == 0 { NODES_MAX } else { core.options.replicas.into() };
    member.identity.lock().founders.min(core.options.peers.len()).min(most)
}

/// Returns the voters that the group should change to, if it should.
fn next_voters(core: &Core, member: &Member) -> Option<BTreeSet<u64>> {
    let stored = member.membership();
    let membership = stored.membership();
    if let [_, next] = &membership.get_joint_config()[..] {
        // The previous leader did not finish its change.
        return Some(next.clone());
    }
    membership.non_write_voter_ids().next()?;
    let lags = member.lags();
    let is_ready = |id: &u64| {
        let has_data = core.peers.member(*id).is_some_and(|it| it.applied > 0 && !it.is_repairing);
        has_data && lags.get(id).is_some_and(|lag| *lag <= LAG_MAX)
    };
    let ready: Vec<u64> = membership.non_write_voter_ids().filter(is_ready).collect();
    let is_placing =
        member.shard == 0 && core.is_sharded() && !core.is_placed.load(Ordering::Relaxed);
    let is_early = is_placing || ready.len() + 1 < founders(core, member);
    if ready.is_empty() || is_early && is_forming(core, member) {
        return None;
    }
    let is_replaced =
        |id: &u64| ready.iter().any(|new| membership.get_node(new) == membership.get_node(id));
    Some(membership.voter_ids().filter(|id| !is_replaced(id)).chain(ready.clone()).collect())
}

/// Commits a change, and returns the index of its entry.
async fn change(
    core: &Core,
    member: &Member,
    change: ChangeMembers<u64, BasicNode>,
) -> Result<u64, Status> {
    match timeout(core.timers().leader_wait(), member.raft.change_membership(change, false)).await {
        Ok(Ok(done)) => Ok(done.log_id.index),
        _ => Err(Status::unavailable("the leader cannot change the members at the moment")),
    }
}

pub(super) fn not_leader() -> Status {
    Status::unavailable("the leader has changed")
}

/// Adds a node as a learner. Returns the index of an entry whose membership has it.
pub(super) async fn add(core: &Core, join: Join) -> Result<u64, Status> {
    let Join { node, address, shard } = join;
    let member = u16::try_from(shard).ok().and_then(|shard| core.member(shard));
    let member = member.filter(|member| member.is_leading());
    let member = &*member.ok_or_else(|| Status::unavailable("it has no leader"))?;
    // A new node has to receive a copy, because the log does not contain the founder's data.
    if member.metrics(|metrics| metrics.purged.is_none()) {
        return Err(Status::unavailable("the leader is starting"));
    }
    let client = core.channels.to(&address, Target::default());
    let hello =
        timeout(core.timers().leader_wait(), client.call::<_, Hello>(Method::Hello, ())).await;
    let hello = hello.ok().and_then(Result::ok).unwrap_or_default().completed();
    if hello.report(member.shard).is_none_or(|report| report.node != node) {
        return Err(Status::unavailable(format!(
            "the leader cannot reach this node at {address}. Check cluster.address and \
             cluster.listen"
        )));
    }
    peers::check_release(&hello).map_err(Status::unavailable)?;
    if let Some(difference) = core.current_options().difference(hello.shards, hello.replicas) {
        return Err(Status::unavailable(format!(
            "its {} is {}. Use the same value on this node",
            difference.key, difference.ours
        )));
    }
    let _changing = member.role.changing.lock().await;
    let stored = member.membership();
    let elsewhere = stored.nodes().map(|(_, it)| &it.addr).filter(|it| **it != address);
    if elsewhere.collect::<BTreeSet<_>>().len() >= NODES_MAX {
        return Err(Status::unavailable(format!(
            "it already has {NODES_MAX} nodes. Remove one first"
        )));
    }
    let new = BasicNode::new(&address);
    let is_stale = |id: &u64| *id != node && stored.membership().get_node(id) == Some(&new);
    let stale = stored.membership().non_write_voter_ids().filter(is_stale).collect();
    let changes =
        vec![ChangeMembers::RemoveNodes(stale), ChangeMembers::AddNodes([(node, new)].into())];
    let index = change(core, member, ChangeMembers::Batch(changes)).await?;
    let shard = core.label(member.shard);
    tracing::info!(shard, node = address, id = show(node), "a node is joining the cluster");
    Ok(index)
}

/// Removes a member other than the leader, which this node must be.
pub(super) async fn remove(core: &Core, member: &Member, id: u64) -> Result<(), Status> {
    let _changing = member.role.changing.lock().await;
    if !member.is_leading() || id == member.id {
        return Err(not_leader());
    }
    watch::greet_members(core, member).await;
    let (voters, online) = (member.voters(), core.online_voters(member));
    if !voters.contains(&id) {
        return change(core, member, ChangeMembers::RemoveNodes([id].into())).await.map(drop);
    }
    let (left, online) = (voters.len() - 1, online.iter().filter(|it| **it != id).count());
    if online <= left / 2 {
        return Err(Status::aborted(format!(
            "only {online} of the remaining {left} members would be online, which is not a majority"
        )));
    }
    let node = core.address_of(id);
    if member.shard == 0 {
        tracing::info!(node, "removing a node from the cluster");
    } else if left < replicas_needed(core) {
        // The request was planned before another one took effect.
        return Err(Status::aborted("the shard would have too few replicas"));
    } else {
        tracing::info!(shard = member.shard, node, "removing a replica from its shard");
    }
    change(core, member, ChangeMembers::RemoveVoters([id].into())).await.map(drop)
}

/// Returns the number of replicas that each shard other than shard 0 must keep.
pub(super) fn replicas_needed(core: &Core) -> usize {
    core.member(0).map_or(NODES_MAX, |it| it.voters().len()).min(core.options.replicas.into())
}

/// Returns the healthy voters other than `leader`. Those that have applied the most are first.
pub(super) fn successors(core: &Core, member: &Member, leader: u64) -> Vec<u64> {
    let others = member.voters().into_iter().filter(|id| *id != leader);
    let mut healthy: Vec<_> = others.filter_map(|id| core.peers.member(id)).collect();
    healthy.retain(|it| !it.is_repairing && !it.host.is_stopping && it.host.impairment.is_none());
    let is_cut = |host: &Hello| reach::is_cut(core, &host.address);
    healthy.order_by_key(|it| (it.host.is_disk_low, is_cut(&it.host), Reverse(it.applied)));
    healthy.iter().map(|it| it.node).collect()
}

/// Starts the transfer of this node's leadership.
pub(super) async fn lead(core: &Core, member: &Member, id: u64) -> Result<(), Status> {
    watch::greet_members(core, member).await;
    if !(member.is_serving() || member.is_leading() && is_held(core)) {
        return Err(not_leader());
    }
    if id == member.id {
        return Ok(());
    }
    let report = core.peers.member(id);
    let problem = match &report {
        None => "is offline",
        Some(it) if it.is_repairing => "is repairing its data",
        Some(it) if it.host.is_stopping => "is shutting down",
        Some(it) if it.host.impairment.is_some() => it.host.impairment(),
        Some(it) if reach::is_cut(core, &it.host.address) => "is cut off from another node",
        Some(_) if !member.voters().contains(&id) => "is still joining",
        Some(_) if member.lags().get(&id).is_none_or(|lag| *lag > LAG_MAX) => {
            "is still catching up"
        }
        Some(_) => {
            member.role.successor.send_replace(Some(id));
            return Ok(());
        }
    };
    Err(Status::aborted(format!("{} {problem}", core.address_of(id).unwrap_or_else(|| show(id)))))
}

/// Sends `Lead` or `Remove` to the leader of a shard, which may be this node.
pub(super) async fn ask_leader(
    core: &Core,
    shard: u16,
    method: Method,
    id: u64,
) -> Result<(), Status> {
    let leader = core.leader(shard).ok_or_else(not_leader)?;
    match core.member(shard).filter(|member| member.id == leader) {
        None => {
            core.client(leader).ok_or_else(not_leader)?.call(method, Number { value: id }).await
        }
        Some(member) if method == Method::Lead => lead(core, &member, id).await,
        Some(member) => remove(core, &member, id).await,
    }
}
