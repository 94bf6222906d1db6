//! Judges whether the node can do its work. If not, it fails readiness and lets others lead.

use super::core::Core;
use super::member::Member;
use crate::clock;
use crate::net::messages::Hello;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The duration of a sync from which the status reports it.
pub(super) const SLOW_SYNC_MS: u64 = 500;
/// How long a disk still counts as stalled, so that a very slow one does not flap.
const RECOVERY: Duration = Duration::from_secs(4);
/// Other nodes compare this text, so it must not change.
pub(super) const SHUTTING_DOWN: &str = "is shutting down";
pub(super) const STALLED: &str =
    "has a disk that takes seconds to sync or does not respond; check its volume";
pub(super) const NO_USERS: &str = "has no users, but the other nodes do, so it cannot join or \
                                   lead; give it the same users and roles";

/// Notes a sync that takes too long. `checks` counts the consecutive calls that found one. It takes
/// several, because a process that got no CPU time finds every sync overdue at first.
pub(super) fn check_syncs(core: &Core, checks: &mut u32) {
    // A write can wait for several syncs. If all disks are slow, another leader would do no better.
    let fastest_ms = core.peers.online().iter().map(|it| it.sync_ms).min().unwrap_or(0);
    let timeout = core.options.election_timeout;
    let limit = 3 * (timeout + timeout.min(Duration::from_millis(fastest_ms)));
    let is_overdue = core.members().any(|member| {
        // The WAL syncs much more data at once than the Raft log.
        let of_wal = member.machine.syncing.lock().is_some_and(|it| it.elapsed() > 3 * limit);
        of_wal || member.log.sync_times().0 > limit
    });
    *checks = if is_overdue { checks.saturating_add(1) } else { 0 };
    if *checks >= 3 {
        if !is_stalled(core) {
            tracing::error!("a sync has taken more than {limit:?}. Check this node's disk");
        }
        *core.condition.stalled.lock() = Some(clock::now());
    }
}

pub(super) fn is_stalled(core: &Core) -> bool {
    clock::is_within(*core.condition.stalled.lock(), RECOVERY)
}

/// Returns how long the node's syncs take.
pub(super) fn sync_ms(core: &Core) -> u64 {
    let times = core.members().map(|member| member.log.sync_times());
    times.map(|(running, last)| clock::ms(running.max(last))).max().unwrap_or(0)
}

/// Returns the time that slow disks add to an election or a commit, which take several syncs here
/// and on a majority.
pub(super) fn disk_delay(core: &Core, member: &Member) -> Duration {
    let (voters, own) = (member.voters(), sync_ms(core));
    let others = voters.iter().filter_map(|id| core.peers.member(*id));
    let mut all: Vec<_> = others.map(|it| it.host.sync_ms).chain([own]).collect();
    all.sort_unstable();
    let ms = all.get(voters.len() / 2).map_or(own, |ms| own.max(*ms));
    5 * Duration::from_millis(ms).min(3 * core.options.election_timeout)
}

/// Returns true if this node has no users, but at least half of the voters do. The first node that
/// gets users must not disable the others.
pub(super) fn lacks_users(core: &Core) -> bool {
    if !core.condition.is_open.load(Ordering::Relaxed) {
        return false;
    }
    let (peers, own) = (core.peers.all(), core.users.lock().clone());
    let voters = core.member(0).map_or_default(|it| it.voters());
    // A new node does not know the voters yet, and counts the nodes that have the data.
    let is_voter = |it: &&Hello| voters.contains(&it.node) || voters.is_empty() && it.applied > 0;
    let known = peers.values().filter_map(|peer| peer.hello.as_deref()).filter(is_voter);
    // An earlier release reports only the digest.
    let has_users = |it: &&Hello| !it.is_open && !it.users.is_empty() && it.users != own;
    2 * known.clone().filter(has_users).count() > known.count()
}

/// Returns why the node cannot do its work, as a sentence without its subject.
pub(super) fn impairment(core: &Core) -> Option<&'static str> {
    if core.is_shutting_down() {
        Some(SHUTTING_DOWN)
    } else if is_stalled(core) {
        Some(STALLED)
    } else {
        lacks_users(core).then_some(NO_USERS)
    }
}
