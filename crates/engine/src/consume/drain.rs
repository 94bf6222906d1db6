//! Lets consumers finish their jobs before a planned disconnect, without stopping the others.
//!
//! The first step pauses all sessions, and a standalone broker only repeats it. A cluster node
//! alternates: sessions that do not finish soon stay paused, and the others resume until the slow
//! ones are done. Exclusive queues keep delivering, because a job may be waiting for a reply.

use crate::consume::isolation::unacked;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::state::session::Drain;

/// The steps for which a slow session that has finished waits for the other slow ones.
const IDLE_STEPS_MAX: u8 = 80;

impl Drain {
    /// Takes one step, and returns the number of deliveries to wait for.
    fn step(&mut self, pauses_all: bool, held: u64) -> u64 {
        *self = match *self {
            Self::Off if pauses_all => Self::Paused,
            Self::Paused | Self::Slow(IDLE_STEPS_MAX) if !pauses_all && held == 0 => Self::Off,
            Self::Paused if !pauses_all => Self::Slow(0),
            Self::Slow(idle) if !pauses_all && held == 0 => Self::Slow(idle + 1),
            same => same,
        };
        if *self == Self::Off { 0 } else { held }
    }
}

impl Engine {
    /// Takes one step of a drain, and returns the unacked jobs of the paused sessions. With
    /// `drains_claims`, it also drains the claims, which outlive their sessions.
    pub fn drain_step(
        &mut self,
        sessions: &[SessionId],
        drains_claims: bool,
        pauses_all: bool,
    ) -> u64 {
        let mut waiting = 0;
        for session in sessions {
            let Some(who) = self.volatile.sessions.get_mut(session.0) else { continue };
            let (before, mut jobs) = (who.drain, unacked(who, &self.volatile.subscriptions));
            let claims = who.claims.and_then(|id| self.volatile.subscriptions.get(id.0));
            jobs += claims.filter(|_| !drains_claims).map_or(0, |it| u64::from(it.credit.messages));
            waiting += who.drain.step(pauses_all, jobs);
            if before != who.drain && (before == Drain::Paused || who.drain == Drain::Off) {
                for id in who.subscriptions.clone() {
                    self.offer_turn(id);
                }
            }
        }
        if drains_claims {
            let claimed = self.claimed();
            waiting += self.volatile.drain.step(pauses_all, claimed);
        }
        waiting
    }

    /// Returns the number of unacked deliveries that belong to no subscription of a session, and
    /// that no home keeps.
    fn claimed(&self) -> u64 {
        let subscribed = self.volatile.sessions.iter().flat_map(|(_, who)| {
            let is_own = |id: &&_| who.skips_drain || Some(**id) != who.claims;
            let own = who.subscriptions.iter().filter(is_own);
            own.filter_map(|id| self.volatile.subscriptions.get(id.0))
        });
        let subscribed: u64 = subscribed.map(|it| u64::from(it.credit.messages)).sum();
        (self.open_deliveries() as u64).saturating_sub(subscribed)
    }

    /// Extends the pause to exclusive queues, once no job needs them.
    pub fn drain_exclusive(&mut self) {
        let all = &mut self.volatile.subscriptions;
        for key in all.iter().map(|(key, _)| key).collect::<Vec<_>>() {
            all.get_mut(key).into_iter().for_each(|it| it.ignores_drain = false);
        }
    }

    /// Returns true while all sessions are paused.
    pub fn is_draining(&self) -> bool {
        self.volatile.drain == Drain::Paused
    }

    /// Makes the end of a session cost its deliveries no attempt, and delete no durable queue.
    pub fn excuse(&mut self, session: SessionId) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            (who.counts_returns, who.is_excused) = (false, true);
        }
    }
}
