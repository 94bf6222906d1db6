//! Changes of the membership and of the leader.
//!
//! A new node is a learner until it has caught up. It then becomes a voter, and replaces the voter
//! that had its address.

use super::core::{Core, Member};
use super::{bootstrap, status, watch};
use crate::clock;
use crate::error::ClusterError;
use crate::files::identity::show;
use crate::net::messages::{Join, Method, Number};
use crate::options::{NODES_MAX, normalize};
use crate::raft::types::count;
use crate::sync::lock;
use courant::{Refusal, Refused};
use openraft::{BasicNode, ChangeMembers};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

const POLL: Duration = Duration::from_millis(200);
/// The longest wait for the commit of one change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for the result of an administrator's request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of missing entries up to which a node counts as caught up.
pub(super) const LAG_MAX: u64 = 100;

/// Promotes the learners that have caught up, while this node leads.
pub(super) async fn run(core: Arc<Core>) -> Result<(), ClusterError> {
    let (member, mut leading) = (core.joined().await, core.leading.subscribe());
    loop {
        drop(leading.wait_for(Option::is_some).await);
        if lock(&member.identity).founders > 1 && member.voters().len() > 1 {
            bootstrap::update(&core, member, |identity| identity.founders = 0).await?;
        }
        let changing = member.changing.lock().await;
        if let Some(voters) = next_voters(&core, member) {
            let addresses: Vec<_> = voters.iter().filter_map(|id| core.address_of(*id)).collect();
            if change(member, ChangeMembers::ReplaceAllVoters(voters)).await.is_ok() {
                tracing::info!(members = addresses.join(","), "the cluster's members have changed");
            }
        }
        drop(changing);
        sleep(POLL).await;
    }
}

/// Returns true while a new cluster waits for its peers. Until they have joined, a confirm would
/// mean only one copy.
pub(super) fn is_forming(core: &Core, member: &Member) -> bool {
    founders(core, member) > 1 && member.voters().len() == 1
}

fn founders(core: &Core, member: &Member) -> usize {
    lock(&member.identity).founders.min(core.options.peers.len())
}

/// Returns the number of entries that each member lacks. Only the leader knows that.
pub(super) fn lags(member: &Member) -> BTreeMap<u64, u64> {
    member.metrics(|metrics| {
        let last = metrics.last_log_index.map_or(0, |index| index + 1);
        let lag = |id: &u64| match metrics.replication.as_ref().and_then(|all| all.get(id)) {
            _ if *id == member.id => 0,
            matched => last.saturating_sub(count(matched.and_then(Option::as_ref))),
        };
        let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
        memberships.iter().flat_map(|it| it.nodes()).map(|(id, _)| (*id, lag(id))).collect()
    })
}

/// Returns the voters that the cluster should change to, if it should.
fn next_voters(core: &Core, member: &Member) -> Option<BTreeSet<u64>> {
    let stored = member.membership();
    let membership = stored.membership();
    if let [_, next] = &membership.get_joint_config()[..] {
        // The previous leader did not finish its change.
        return Some(next.clone());
    }
    membership.learner_ids().next()?;
    let lags = lags(member);
    let is_ready = |id: &u64| {
        let has_data = core.peers.member(*id).is_some_and(|it| it.applied > 0 && !it.is_repairing);
        has_data && lags.get(id).is_some_and(|lag| *lag <= LAG_MAX)
    };
    let ready: Vec<u64> = membership.learner_ids().filter(is_ready).collect();
    if ready.is_empty() || is_forming(core, member) && ready.len() + 1 < founders(core, member) {
        return None;
    }
    let is_replaced =
        |id: &u64| ready.iter().any(|new| membership.get_node(new) == membership.get_node(id));
    Some(membership.voter_ids().filter(|id| !is_replaced(id)).chain(ready.clone()).collect())
}

/// Commits a change, and returns the index of its entry.
async fn change(member: &Member, change: ChangeMembers<u64, BasicNode>) -> Result<u64, Status> {
    match timeout(CHANGE_TIMEOUT, member.raft.change_membership(change, false)).await {
        Ok(Ok(done)) => Ok(done.log_id.index),
        _ => Err(Status::unavailable("the leader cannot change the members at the moment")),
    }
}

pub(super) fn not_leader() -> Status {
    Status::unavailable("the leader has changed")
}

/// Adds a node as a learner. Returns the index of an entry whose membership has it.
pub(super) async fn add(core: &Core, member: &Member, join: Join) -> Result<u64, Status> {
    let Join { node, address } = join;
    if core.leading.borrow().is_none() {
        return Err(Status::unavailable("it has no leader"));
    }
    // A new node has to receive a copy, because the log does not contain the founder's data.
    if member.metrics(|metrics| metrics.purged.is_none()) {
        return Err(Status::unavailable("the leader is starting"));
    }
    let client = core.channels.to(&address, crate::net::wire::Target::default());
    let hello = timeout(CHANGE_TIMEOUT, client.call(Method::Hello, ())).await;
    if !matches!(hello, Ok(Ok(crate::net::messages::Hello { node: found, .. })) if found == node) {
        return Err(Status::unavailable(format!(
            "the leader cannot reach this node at {address}. Check cluster.address and \
             cluster.listen"
        )));
    }
    let _changing = member.changing.lock().await;
    let stored = member.membership();
    let elsewhere = stored.nodes().map(|(_, it)| &it.addr).filter(|it| **it != address);
    if elsewhere.collect::<BTreeSet<_>>().len() >= NODES_MAX {
        return Err(Status::unavailable(format!(
            "it already has {NODES_MAX} nodes. Remove one first"
        )));
    }
    let new = BasicNode::new(&address);
    let is_stale = |id: &u64| *id != node && stored.membership().get_node(id) == Some(&new);
    let stale = stored.membership().learner_ids().filter(is_stale).collect();
    let changes =
        vec![ChangeMembers::RemoveNodes(stale), ChangeMembers::AddNodes([(node, new)].into())];
    let index = change(member, ChangeMembers::Batch(changes)).await?;
    tracing::info!(node = address, id = show(node), "a node is joining the cluster");
    Ok(index)
}

/// Removes a member other than the leader, which this node must be.
pub(super) async fn remove(core: &Core, member: &Member, id: u64) -> Result<(), Status> {
    let _changing = member.changing.lock().await;
    if core.leading.borrow().is_none() || id == member.id {
        return Err(not_leader());
    }
    watch::greet_members(core, member).await;
    let (voters, online) = (member.voters(), core.online_voters(member));
    if !voters.contains(&id) {
        return change(member, ChangeMembers::RemoveNodes([id].into())).await.map(drop);
    }
    let (left, online) = (voters.len() - 1, online.iter().filter(|it| **it != id).count());
    if online <= left / 2 {
        return Err(Status::aborted(format!(
            "only {online} of the remaining {left} members would be online, which is not a majority"
        )));
    }
    tracing::info!(node = core.address_of(id), "removing a node from the cluster");
    change(member, ChangeMembers::RemoveVoters([id].into())).await.map(drop)
}

/// Returns the healthy voter other than `leader` that has applied the most entries.
pub(super) fn best_successor(core: &Core, member: &Member, leader: u64) -> Option<u64> {
    let others = member.voters().into_iter().filter(|id| *id != leader);
    let online = others.filter_map(|id| core.peers.member(id));
    let healthy = online.filter(|hello| !hello.is_repairing && !hello.is_stopping);
    healthy.max_by_key(|hello| (!hello.is_disk_low, hello.applied)).map(|hello| hello.node)
}

/// Starts the transfer of this node's leadership.
pub(super) async fn lead(core: &Core, member: &Member, id: u64) -> Result<(), Status> {
    watch::greet_members(core, member).await;
    if !core.is_serving() {
        return Err(not_leader());
    }
    if id == member.id {
        return Ok(());
    }
    let problem = match core.peers.member(id) {
        None => "is offline",
        Some(hello) if hello.is_repairing => "is repairing its data",
        Some(hello) if hello.is_stopping => "is shutting down",
        Some(_) if !member.voters().contains(&id) => "is still joining",
        Some(_) if lags(member).get(&id).is_none_or(|lag| *lag > LAG_MAX) => "is still catching up",
        Some(_) => {
            core.successor.send_replace(Some(id));
            return Ok(());
        }
    };
    Err(Status::aborted(format!("{} {problem}", core.address_of(id).unwrap_or_else(|| show(id)))))
}

/// Returns the member with this address or ID.
fn resolve<'c>(core: &'c Core, name: &str) -> Result<(&'c Member, u64), Refused> {
    let member = core.member().ok_or_else(|| status::no_leader(core))?;
    let (membership, address) = (member.membership(), normalize(name).ok());
    let is_named = |(id, node): &(&u64, &BasicNode)| {
        Some(&node.addr) == address.as_ref() || show(**id).eq_ignore_ascii_case(name.trim())
    };
    match membership.nodes().filter(is_named).map(|(id, _)| *id).collect::<Vec<_>>()[..] {
        [id] => Ok((member, id)),
        [] => Err(Refused::about(Refusal::NoSuchNode, &format!("{name:?}"))),
        _ => Err(conflict(
            "two members have this address while one replaces the other, so use an ID",
        )),
    }
}

fn conflict(reason: &str) -> Refused {
    Refused::about(Refusal::ClusterConflict, reason)
}

/// Repeats `step` until it reports that the request is done.
async fn repeat<F>(core: &Core, member: &Member, step: impl Fn() -> F) -> Result<(), Refused>
where
    F: Future<Output = Result<bool, Status>>,
{
    let start = clock::now();
    while start.elapsed() < REQUEST_TIMEOUT {
        let done = timeout(CHANGE_TIMEOUT, step()).await;
        watch::greet_members(core, member).await;
        match done {
            Ok(Ok(true)) => return Ok(()),
            Ok(Err(status)) if status.code() == Code::Aborted => {
                return Err(conflict(status.message()));
            }
            _ => sleep(POLL / 4).await,
        }
    }
    Err(status::serving_leader(core)
        .map_or_else(|| status::no_leader(core), |_| conflict("the change timed out")))
}

/// Sends `Lead` or `Remove` to the leader, which may be this node.
async fn ask_leader(core: &Core, member: &Member, method: Method, id: u64) -> Result<(), Status> {
    let leader = (*core.leader.borrow()).ok_or_else(not_leader)?;
    match method {
        _ if leader != member.id => {
            core.client(leader).ok_or_else(not_leader)?.call(method, Number { value: id }).await
        }
        Method::Lead => lead(core, member, id).await,
        _ => remove(core, member, id).await,
    }
}

/// Makes a node the leader, and waits until it accepts clients.
pub(super) async fn request_lead(core: &Core, name: &str) -> Result<(), Refused> {
    let (member, id) = resolve(core, name)?;
    let step = || async move {
        if status::serving_leader(core) == Some(id) {
            return Ok(true);
        }
        ask_leader(core, member, Method::Lead, id).await.map(|()| false)
    };
    repeat(core, member, step).await
}

/// Removes a node. If it is the leader, another one takes over first.
pub(super) async fn request_removal(core: &Core, name: &str) -> Result<(), Refused> {
    let (member, id) = resolve(core, name)?;
    let step = || async move {
        if *core.leader.borrow() != Some(id) {
            return ask_leader(core, member, Method::Remove, id).await.map(|()| true);
        }
        let own = Some(member.id).filter(|own| *own != id && member.voters().contains(own));
        let successor = own.or_else(|| best_successor(core, member, id));
        let successor =
            successor.ok_or_else(|| Status::aborted("no other member can take over"))?;
        ask_leader(core, member, Method::Lead, successor).await.map(|()| false)
    };
    repeat(core, member, step).await
}
