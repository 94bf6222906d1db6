//! Decides when a member may start an election, and when a leader has lost its majority.
//!
//! The timers of openraft are fixed, so this switches its elections and heartbeats on and off to
//! allow for slow disks and failed rounds.

use super::core::{Core, update};
use super::fitness;
use super::member::Member;
use crate::clock::{self, Instant};
use crate::raft::types::{Vote, lease};
use openraft::Instant as _;
use std::time::Duration;

/// The most failed rounds that lengthen the next one.
const ROUNDS_MAX: u32 = 8;

#[derive(Default)]
pub(super) struct Timers {
    /// The member's vote, and when it changed.
    vote: Option<(Vote, Instant)>,
    /// The number of terms since the last leader.
    rounds: u32,
    /// Whether elections and heartbeats are on. Setting either wakes the Raft thread.
    switches: Option<(bool, bool)>,
}

impl Timers {
    pub(super) fn tick(&mut self, core: &Core, member: &Member) {
        // Raft's metrics show a vote only after its sync.
        let old = self.vote.map(|(vote, _)| vote);
        if let Some(vote) = member.log.state().vote.map(Vote::from).filter(|it| Some(*it) != old) {
            let is_next = old.is_some_and(|old| old.leader_id.term < vote.leader_id.term);
            self.rounds =
                if vote.committed { 0 } else { ROUNDS_MAX.min(self.rounds + u32::from(is_next)) };
            self.vote = Some((vote, clock::now()));
        }
        let voted = self.vote.map_or(Duration::MAX, |(_, then)| then.elapsed());
        let (timeout, delay) = (core.options.election_timeout, fitness::disk_delay(core, member));
        let is_alone = member.voters() == [member.id];
        let elects = !core.is_stopping() && voted >= delay + self.rounds * timeout * 3 / 4;

        let (own, acked) = member.metrics(|metrics| {
            let own = metrics.state.is_leader().then_some(metrics.vote.leader_id);
            (own, metrics.last_quorum_acked.map_or(Duration::MAX, |then| then.elapsed()))
        });
        // A leader whose disk hangs may have accepted a successor that its metrics do not show.
        let own = own.filter(|id| self.vote.is_some_and(|(vote, _)| vote.leader_id == *id));
        // The election counts as a response from a majority.
        let silence =
            if is_alone { Duration::ZERO } else { acked.min(voted).saturating_sub(delay) };
        let leases = clock::ms(silence) / clock::ms(lease(timeout)).max(1);
        // Ending a term costs more than a short stall, so the clients stay for a second lease.
        update(&member.role.leading, own.filter(|_| leases < 2));
        // Without a majority, the leader pauses its heartbeats so that the others can elect.
        let beats = own.is_none() || !matches!(leases % 4, 1 | 2);
        if self.switches.replace((elects, beats)) != Some((elects, beats)) {
            member.raft.runtime_config().elect(elects);
            member.raft.runtime_config().heartbeat(beats);
        }
    }
}

/// Returns true if a member leads, and a majority would still refuse to elect another one.
pub(super) fn has_lease(core: &Core, member: &Member) -> bool {
    let acked = member.metrics(|it| it.last_quorum_acked);
    let is_recent = acked.is_some_and(|it| it.elapsed() < lease(core.options.election_timeout));
    member.is_leading() && (is_recent || member.voters() == [member.id])
}
