//! The model of Raft for one shard: one committed log that is never lost, and one term at a time.
//!
//! It keeps the timers of the real nodes. A leader has a lease for 1.25 seconds after it has last
//! reached a majority, and believes that it leads for twice as long. The others elect after the
//! lease. An entry that was in flight at an election is committed or dropped by chance.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;

use super::World;
use super::member::Member;
use crate::host::{below, now_ms, sleep_ms};
use crate::trace;

pub(super) const LEASE_MS: u64 = 1_250;
/// The interval at which a leader that lacks a majority tries again.
const RETRY_MS: u64 = 20;

#[derive(Default)]
pub(super) struct Group {
    pub(super) state: Mutex<State>,
    /// Set while the leader's replies are lost.
    pub(super) loses_replies: AtomicBool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) log: Vec<Bytes>,
    pub(super) term: u64,
    /// The winner of the current term, which may have died.
    pub(super) leader: Option<&'static Member>,
    in_flight: Option<Bytes>,
    /// No election starts before this time.
    elects_at_ms: u64,
    /// The node that wins the next election if it can.
    favorite: Option<usize>,
    /// The number of faults that keep the shard's members from reaching each other.
    pub(super) stops: u32,
    /// Whether the next entry is committed although its proposal fails.
    pub(super) fails_proposal: bool,
}

impl State {
    /// Ends the term at once, so that the next election starts after a pause.
    pub(super) fn depose(&mut self, pause_ms: u64, favorite: Option<usize>) {
        if let Some(leader) = self.leader.take() {
            leader.leading.send_replace(None);
            (self.elects_at_ms, self.favorite) = (now_ms() + pause_ms, favorite);
        }
    }
}

impl World {
    fn reaches(&self, state: &State, one: usize, other: usize) -> bool {
        one == other || state.stops == 0 && self.can_talk(one, other)
    }

    fn has_majority(&self, state: &State, member: &Member) -> bool {
        let own = member.node.index;
        member.node.process.is_running()
            && (0..self.servers.len()).any(|other| other != own && self.reaches(state, own, other))
    }

    /// Returns the node of a shard's leader, if that accepts homes and reaches a majority.
    pub(super) fn committing_leader(&self, shard: u16) -> Option<usize> {
        let state = &self.group(shard).state.lock();
        let works = |it: &&Member| it.homes.borrow().is_some() && it.leading.borrow().is_some();
        state.leader.filter(works).filter(|it| self.has_majority(state, it)).map(|it| it.node.index)
    }

    /// Sends heartbeats, lets leaders without a majority step down, and holds elections.
    pub(super) fn tick_group(&self, shard: u16) {
        let (state, now) = (&mut *self.group(shard).state.lock(), now_ms());
        let members: Vec<_> = self.nodes().map(|node| node.member(shard)).collect();
        let is_in_office = |state: &State, it: &Member| {
            *it.leading.borrow() == Some(state.term) && self.has_majority(state, it)
        };
        if !state.leader.is_some_and(|it| is_in_office(state, it)) && now >= state.elects_at_ms {
            self.elect(shard, state, &members);
        }
        let leader = state.leader.filter(|it| is_in_office(state, it));
        if let Some(leader) = leader {
            leader.quorum_at_ms.store(now, Relaxed);
            state.elects_at_ms = now + LEASE_MS + below(LEASE_MS);
        }
        for member in members.into_iter().filter(|it| it.node.process.is_running()) {
            let leader = leader.filter(|it| self.reaches(state, it.node.index, member.node.index));
            if let Some(leader) = leader {
                member.hear_from(leader, state.term, state.log.len());
            } else {
                member.hear_nothing();
            }
        }
    }

    fn elect(&self, shard: u16, state: &mut State, members: &[&'static Member]) {
        let may_win = |it: &&Member| self.has_majority(state, it) && !it.node.is_stepping_down();
        let candidates: Vec<_> = members.iter().copied().filter(may_win).collect();
        let favorite = candidates.iter().find(|it| Some(it.node.index) == state.favorite);
        let drawn = usize::try_from(below(candidates.len() as u64)).unwrap_or(0);
        let Some(&winner) = favorite.or(candidates.get(drawn)) else { return };
        let in_flight = state.in_flight.take().filter(|_| below(2) == 0);
        state.log.extend(in_flight);
        (state.term, state.leader, state.favorite) = (state.term + 1, Some(winner), None);
        self.group(shard).loses_replies.store(false, Relaxed);
        winner.leading.send_replace(Some(state.term));
        let term = state.term;
        trace::line(&winner.node.process.name, format_args!("wins term {term} of shard {shard}"));
    }

    /// Lets another node lead, if the member still does and reaches that node.
    pub(super) fn transfer(&self, member: &Member, term: u64, successor: usize) {
        let mut state = self.group(member.shard).state.lock();
        if state.term == term && self.reaches(&state, member.node.index, successor) {
            state.depose(0, Some(successor));
            drop(state);
            self.tick_group(member.shard);
        }
    }

    /// Commits an entry, or just reaches a majority if there is none. Returns the log's length.
    /// It waits for as long as the term cannot commit, so the caller must notice its end.
    pub(super) async fn replicate(
        &self,
        member: &Member,
        term: u64,
        entry: Option<Bytes>,
    ) -> usize {
        let group = self.group(member.shard);
        if let Some(mut state) = Some(group.state.lock()).filter(|it| it.term == term) {
            state.in_flight.clone_from(&entry);
        }
        sleep_ms(self.latency_ms() + self.majority_sync_ms(member.node.index)).await;
        let length = loop {
            {
                let state = &mut *group.state.lock();
                let is_current = state.term == term && state.leader.is_some();
                if is_current && self.has_majority(state, member) {
                    state.in_flight.as_deref().inspect(|it| trace::hash(it));
                    state.log.extend(state.in_flight.take());
                    if entry.is_none() || !std::mem::take(&mut state.fails_proposal) {
                        break state.log.len();
                    }
                    state.depose(below(2 * LEASE_MS), None);
                }
            }
            sleep_ms(RETRY_MS).await;
        };
        sleep_ms(self.latency_ms()).await;
        length
    }

    /// Returns the time until the leader and the faster of its followers have synced an entry.
    fn majority_sync_ms(&self, leader: usize) -> u64 {
        let sync_ms = |index: usize| self.servers[index].volume.sync_ms.load(Relaxed);
        let followers = (0..self.servers.len()).filter(|it| *it != leader);
        followers.map(sync_ms).min().unwrap_or(0).max(sync_ms(leader))
    }
}
