//! The oracle's rules for consumers that crash or time out.

use super::oracle::{Holder, Open, Oracle};
use super::queue::Queue;
use courant_engine::delivery::Outcome;
use courant_engine::{Handle, ReturnCause, SessionId};

/// A message that has shared this many crashes is delivered alone.
const ISOLATED: u8 = 2;

impl Queue {
    pub(crate) fn is_isolated(&self, seq: u64) -> bool {
        self.messages.get(&seq).is_some_and(|it| it.crashes == ISOLATED)
    }

    pub(crate) fn note_return(&mut self, seq: u64, why: ReturnCause) {
        if matches!(why, ReturnCause::ConsumerLost | ReturnCause::TimedOut) && self.is_isolated(seq)
        {
            for (_, other) in self.messages.iter_mut().filter(|it| *it.0 != seq) {
                other.crashes = other.crashes.min(1);
            }
        }
        if !matches!(why, ReturnCause::ConsumerLost | ReturnCause::Released) {
            self.messages.get_mut(&seq).expect("it is there").crashes = 0;
        }
    }
}

impl Oracle {
    /// Returns the deliveries of a session that can share a crash.
    pub(crate) fn jobs(&self, session: SessionId) -> Vec<Open> {
        self.open.iter().filter(|it| it.session == session && it.is_job).copied().collect()
    }

    /// Returns the attempts that a message has left, if it can become a suspect.
    fn attempts_left(&self, open: &Open) -> Option<u16> {
        let (queue, seq) = (self.queues.get(&open.queue)?, open.handle.seq);
        let max = queue.policies.max_attempts.filter(|_| open.is_job)?;
        (!queue.is_isolated(seq)).then(|| max.saturating_sub(queue.messages[&seq].attempts.failed))
    }

    fn add_crashes(&mut self, all: &[Open], crashes: u8) {
        for open in all {
            let queue = self.queues.get_mut(&open.queue).expect("it is there");
            let message = queue.messages.get_mut(&open.handle.seq).expect("it is there");
            message.crashes = (message.crashes + crashes).min(ISOLATED);
        }
    }

    fn held_by(&self, session: SessionId, holder: Holder) -> Vec<Open> {
        let is_held = |it: &&Open| (it.session, it.holder) == (session, holder);
        self.open.iter().filter(is_held).copied().collect()
    }

    /// Ends an overdue delivery. The consumer's other deliveries count as not attempted.
    pub(crate) fn time_out(&mut self, handle: Handle) {
        let open = *self.open.iter().find(|open| open.handle == handle).expect("it is open");
        if open.is_buffered {
            return self.close(handle, Outcome::Ready(ReturnCause::Released));
        }
        let mut overdue = self.held_by(open.session, open.holder);
        overdue.retain(|it| it.deadline_ms <= self.now_ms);
        let mut why = ReturnCause::TimedOut;
        if overdue.len() > 1 && self.attempts_left(&open).is_some_and(|left| left <= 1) {
            self.add_crashes(&overdue, ISOLATED);
            why = ReturnCause::Released;
        }
        self.close(handle, Outcome::Ready(why));
        let held = |it: &&mut Open| (it.session, it.holder) == (open.session, open.holder);
        self.open.iter_mut().filter(held).for_each(|other| other.is_buffered = true);
    }

    pub(crate) fn lose(&mut self, id: SessionId) {
        let jobs = self.jobs(id);
        let session = self.sessions.get_mut(&id).expect("it is there");
        session.is_stalled = true;
        if let Some(suspect) = jobs.iter().find(|it| it.is_alone) {
            return self.close(suspect.handle, Outcome::Ready(ReturnCause::ConsumerLost));
        }
        for holder in session.holders.clone() {
            let held = self.held_by(id, holder);
            let Some(oldest) = held.first() else { continue };
            if jobs.len() > 1 && self.attempts_left(oldest).is_some() {
                self.add_crashes(&held, 1);
            } else if !oldest.is_buffered {
                self.close(oldest.handle, Outcome::Ready(ReturnCause::ConsumerLost));
            }
        }
    }

    /// Returns true if a session holds a suspect, or finishes its jobs in order to get one.
    pub(crate) fn is_isolating(&self, session: SessionId) -> bool {
        let own = self.subscriptions.values().filter(|it| it.session == session);
        let mut queues = own.filter_map(|it| self.queues.get(&it.queue));
        let jobs = self.jobs(session);
        jobs.iter().any(|it| it.is_alone)
            || !jobs.is_empty()
                && queues.any(|it| it.next(self.now_ms).is_some_and(|seq| it.is_isolated(seq)))
    }

    /// Checks that a session gets no job while it holds a suspect.
    pub(crate) fn check_isolation(&self, new: &Open) {
        let last = self.open.iter().rfind(|it| it.session == new.session && it.is_job);
        assert!(!new.is_job || last.is_none_or(|it| !it.is_alone), "{new:?} beside {last:?}");
    }
}
