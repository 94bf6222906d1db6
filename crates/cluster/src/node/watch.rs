//! The task that keeps the node's view current: who leads, who is online, the clocks and the disks.

use super::core::{Core, Member, update};
use super::status;
use crate::clock::{self, Instant};
use crate::error::ClusterError;
use crate::net::wire::Target;
use crate::raft::types::{LeaderId, QUORUM_TIMEOUT};
use crate::sync::lock;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(100);
/// The longer tick while nothing is changing.
const SETTLED_TICK: Duration = Duration::from_millis(250);
/// The interval between greetings, and the shorter one while the node is not ready.
const GREETING_INTERVALS: [Duration; 2] = [Duration::from_secs(1), Duration::from_millis(190)];
/// The largest difference between wall clocks that count as agreeing.
pub(super) const SKEW_MS_MAX: u64 = 60_000;

pub(super) async fn run(core: Arc<Core>) -> Result<(), ClusterError> {
    while core.member().is_none() {
        greet_due(&core);
        tokio::time::sleep(TICK / 2).await;
    }
    let member = core.joined().await;
    let (mut changes, mut elected) = (member.raft.server_metrics(), None);
    loop {
        member.metrics(|it| it.running_state.clone()).map_err(|cause| {
            ClusterError::Failed(format!("replication has stopped: {cause}. Restart the node"))
        })?;
        follow_leader(&core, member, &mut elected);
        greet_due(&core);
        check_membership(&core, member)?;
        check_disks(&core, member);
        let voters = member.voters();
        let others = voters.iter().filter_map(|id| core.peers.wall_ms(*id));
        let clocks: Vec<_> = std::iter::once(core.clock.local_ms()).chain(others).collect();
        core.clock.agree(agreed_ms(&clocks, voters.len()));
        let tick = if status::is_settled(&core) { SETTLED_TICK } else { TICK };
        if let Ok(Err(_)) = tokio::time::timeout(tick, changes.changed()).await {
            tokio::time::sleep(TICK).await;
        }
    }
}

/// Updates who leads. `elected` is this node's latest election, which counts as a response from a
/// majority. Raft keeps a leader without a majority in its role, so that is checked here.
fn follow_leader(core: &Core, member: &Member, elected: &mut Option<(LeaderId, Instant)>) {
    let (leader, own, is_acked) = member.metrics(|metrics| {
        let own = metrics.state.is_leader().then_some(metrics.vote.leader_id);
        let is_acked =
            metrics.last_quorum_acked.is_some_and(|then| then.elapsed() <= QUORUM_TIMEOUT);
        (metrics.current_leader, own, is_acked)
    });
    if elected.map(|(id, _)| id) != own {
        *elected = own.map(|id| (id, clock::now()));
    }
    let is_fresh = is_acked || clock::is_within(elected.map(|(_, then)| then), QUORUM_TIMEOUT);
    update(&core.leading, own.filter(|_| is_fresh || member.voters() == [member.id]));
    if update(&core.leader, leader)
        && let Some(leader) = leader
    {
        core.health.leader_changes.fetch_add(1, Ordering::Relaxed);
        tracing::info!(leader = core.address_of(leader), "the cluster has a new leader");
    }
    let reported = leader.and_then(|id| core.peers.member(id)).filter(|it| it.leading.is_some());
    if core.is_serving() || reported.is_some_and(|it| member.machine.applied() >= it.applied) {
        *lock(&core.health.caught_up) = Some(clock::now());
    }
}

/// Greets the configured peers and the members whose turn it is.
fn greet_due(core: &Arc<Core>) {
    let mut addresses = core.options.peers.clone();
    if let Some(member) = core.member() {
        addresses.extend(member.membership().nodes().map(|(_, node)| node.addr.clone()));
    }
    addresses.retain(|address| *address != core.options.address);
    let interval = GREETING_INTERVALS[usize::from(!status::is_settled(core))];
    for address in core.peers.take_due(addresses, interval) {
        let core = Arc::clone(core);
        tokio::spawn(async move { greet(&core, &address).await });
    }
}

/// Greets a node, and adopts its engine time if it is the leader.
pub(super) async fn greet(core: &Core, address: &str) {
    let client = core.channels.to(address, Target::default());
    let hello = core.peers.greet(client, address, core.member().map_or(0, |it| it.cluster)).await;
    if let Some(hello) = hello.filter(|hello| hello.leading.is_some() && hello.engine_ms > 0)
        && core.leading.borrow().is_none()
        && let Some(replica) = core.member().and_then(|member| member.machine.handle())
    {
        replica.adopt_time(hello.engine_ms);
    }
}

/// Greets all other members now, and waits briefly for their responses.
pub(super) async fn greet_members(core: &Core, member: &Member) {
    let membership = member.membership();
    let addresses = membership.nodes().map(|(_, node)| &node.addr[..]);
    let mut greetings = Vec::new();
    for address in addresses.filter(|address| *address != core.options.address) {
        greetings.push(greet(core, address));
    }
    let _ = tokio::time::timeout(2 * TICK, futures_util::future::join_all(greetings)).await;
}

/// Fails if a leader's membership no longer has this node.
fn check_membership(core: &Core, member: &Member) -> Result<(), ClusterError> {
    let Some(joined) = lock(&member.identity).joined else { return Ok(()) };
    let online = core.peers.online();
    let mut leaders = online.iter().filter_map(|hello| hello.leading.as_ref());
    let is_removed =
        leaders.any(|it| it.membership_index >= joined && !it.lags.contains_key(&member.id));
    if is_removed { Err(ClusterError::Removed) } else { Ok(()) }
}

fn check_disks(core: &Core, member: &Member) {
    core.check_disk(&member.log);
    let is_low = |id: &&u64| core.peers.member(**id).is_some_and(|hello| hello.is_disk_low);
    let (voters, online) = (member.voters(), core.online_voters(member));
    let low = online.iter().filter(is_low).count();
    let is_majority_low = low > 0 && online.len() - low <= voters.len() / 2;
    core.health.is_majority_low.store(is_majority_low, Ordering::Relaxed);
}

/// Returns the first of the clocks with which a majority of the voters agrees.
fn agreed_ms(clocks: &[u64], voters: usize) -> Option<u64> {
    let agreeing = |ms: u64| clocks.iter().filter(|it| it.abs_diff(ms) <= SKEW_MS_MAX).count();
    clocks.iter().copied().find(|ms| agreeing(*ms) > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_day_is_that_of_a_majority() {
        const DAY: u64 = 86_400_000;
        assert_eq!(agreed_ms(&[DAY], 1), Some(DAY));
        assert_eq!(agreed_ms(&[DAY, DAY + 5, 2 * DAY], 3), Some(DAY));
        assert_eq!(agreed_ms(&[2 * DAY, DAY + 5, DAY], 3), Some(DAY + 5));
        assert_eq!(agreed_ms(&[2 * DAY, DAY], 3), None);
        assert_eq!(agreed_ms(&[DAY, DAY, 2 * DAY, 3 * DAY], 5), None);
    }
}
