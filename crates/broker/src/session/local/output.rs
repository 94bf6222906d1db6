//! The output of a job: a publish from a connection that holds an earlier unacked delivery.
//!
//! The adapter keeps the ack of that delivery behind the publish. This file ensures that such a
//! publish is stored in the end, or else that the ack does not count:
//!
//! - The leases of its connection do not expire while it waits.
//! - Within a bound, it exceeds a queue's limit instead of failing or waiting for its own acks, and
//!   it passes the alarms.
//! - If the client does not await a confirm, it waits for the end of any further alarm.
//! - If it is dropped anyway, the session ends and ignores further acks, so the jobs return.
//!
//! A client that publishes on another connection names the queue of its job instead. It then keeps
//! the order and the lease itself, and the broker only ensures that it does not wait for that ack.
//!
//! `docs/decisions/job-output.md` has the reasons.

use super::ShardSession;
use super::publish::Outgoing;
use super::publish_mode::PartialDelivery;
use super::route_cache::CachedRoute;
use super::transaction::{Transaction, With};
use super::way::Share;
use crate::delivery::link::Stake;
use crate::error::Refused;
use crate::shard::state::State;
use courant_engine::{
    Engine, NoRoom, Output, OutputCapacity, PartialRoute, QueueId, Refusal, Route, WaitStage,
};

/// How long one call of [`Session::keep_jobs`] protects the leases.
const KEEP_LEASES_MS: u64 = 2_000;
/// The most queues whose jobs count as waiting for one batch.
const JOB_QUEUES_MAX: usize = 64;
/// The largest batch that counts as control messages.
const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// Whether a client learns the outcome of a publish before it acks the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirms {
    /// It has asked for a confirm.
    Awaited,
    /// It may not be a worker at all, so a queue that rejects messages must not block it.
    Unknown,
    /// It acks whatever happens to the publish.
    Ignored,
}

/// A message that some queues of its route are too full for.
pub(super) struct Overflowing<'a> {
    pub(super) known: &'a CachedRoute,
    pub(super) route: &'a Route,
    pub(super) sizes: (u32, u32),
    /// Whether it may wait for capacity if it is not the output of a job.
    pub(super) may_hold: bool,
    pub(super) rule: PartialDelivery,
    pub(super) transaction: &'a Transaction,
}

impl ShardSession {
    /// Treats the following publishes as the output of the connection's unacked deliveries.
    #[inline]
    pub(crate) fn set_confirms(&mut self, confirms: Confirms) {
        self.confirms = Some(confirms);
    }

    /// Treats the following publishes as the output of a job from this queue.
    pub(crate) fn add_job_queue(&mut self, name: &[u8]) {
        let all = &mut self.job_queues;
        if all.len() < JOB_QUEUES_MAX && !all.iter().any(|it| **it == *name) {
            all.push(name.into());
        }
    }

    #[inline]
    pub(crate) fn has_job_queue(&self) -> bool {
        !self.job_queues.is_empty()
    }

    /// Returns the named queues that the user may consume, with the IDs of those on this shard.
    fn sources(&self, engine: &Engine) -> impl Iterator<Item = Option<QueueId>> {
        let names = self.job_queues.iter().filter_map(|it| std::str::from_utf8(it).ok());
        let permitted = names.filter(move |name| engine.may_name_job_queue(self.id, name));
        permitted.map(move |name| engine.queue_id(&self.reporter.party.namespace, name))
    }

    /// Returns what depends on the current batch.
    pub(super) fn stake(&self, engine: &Engine, transaction: &Transaction) -> Stake {
        let named = self.sources(engine).next().map_or(Stake::Nothing, |_| Stake::Job);
        self.own_stake(engine, transaction).max(named)
    }

    /// Returns the stake of the connection's own jobs.
    fn own_stake(&self, engine: &Engine, transaction: &Transaction) -> Stake {
        match transaction.pending() {
            Some(With::Settles(acks)) if !acks.is_empty() => Stake::Job,
            Some(With::SettlesIn(_, acks)) if !acks.is_empty() => Stake::Job,
            // A transaction cannot wait, and its client sees any error.
            Some(_) => self.own_stake(engine, &Transaction::None).min(Stake::Job),
            None => self.stake_if(|| self.holds_job_here(engine)).max(self.linked_stake),
        }
    }

    pub(crate) fn stake_if(&self, holds_job: impl FnOnce() -> bool) -> Stake {
        match self.confirms {
            None => Stake::Nothing,
            Some(_) if self.outbox.has_waiting_ack() => Stake::UnguardedJob,
            Some(_) if !holds_job() => Stake::Nothing,
            Some(Confirms::Awaited) => Stake::Job,
            Some(Confirms::Unknown) => Stake::PossibleJob,
            Some(Confirms::Ignored) => Stake::UnguardedJob,
        }
    }

    pub(crate) fn holds_job_here(&self, engine: &Engine) -> bool {
        engine.unacked_of(self.id).any(|(_, handle)| !self.outbox.is_later_delivery(handle))
    }

    pub(crate) fn keep_leases_here(&self) {
        let until_ms = self.shard.clock.now_ms() + KEEP_LEASES_MS;
        self.shard.lock().engine.keep_leases(self.id, until_ms);
    }

    /// Returns true if the current batch is admitted in spite of the alarms.
    #[cold]
    pub(super) fn passes_alarms(&self, engine: &Engine, transaction: &Transaction) -> bool {
        self.shard.alarms.has_margin() && self.stake(engine, transaction) != Stake::Nothing
    }

    /// Returns true if a batch passes the memory alarm because it only coordinates workers. Celery
    /// sends such messages before it consumes, and so could otherwise not end the alarm.
    pub(super) fn passes_as_control(&mut self, engine: &Engine, batch: &[Outgoing<'_>]) -> bool {
        self.shard.alarms.has_margin()
            && self.outbox.client().door == "amqp"
            && batch.iter().map(|it| it.payload.len()).sum::<usize>() <= CONTROL_BYTES_MAX
            && batch.iter().all(|message| {
                self.refresh(engine, message.to);
                let known = self.known.get(message.to.0 as usize).filter(|it| it.live.is_empty());
                let route =
                    known.and_then(|it| it.resolve(engine, self.id, Some(message.properties)).ok());
                route.is_some_and(|it| it.queues().all(|id| engine.is_control_queue(id)))
            })
    }

    /// Fails if a transient queue has reached its share of memory. The shares depend on each other,
    /// so the output of a job may use all memory that is left.
    #[cold]
    pub(super) fn check_shares(
        &self,
        state: &mut State,
        route: &Route,
        transaction: &Transaction,
    ) -> Result<(), Refusal> {
        state.check_shares(route).or_else(|refusal| {
            let held = state.engine.unacked_of(self.id).map(|(queue, _)| queue);
            let passes = !state.transient.is_used_up()
                && self.stake(&state.engine, transaction) != Stake::Nothing
                && held
                    .chain(self.sources(&state.engine).flatten())
                    .any(|it| state.engine.policies_of(it).is_some_and(|(_, it)| !it.durable));
            if passes { Ok(()) } else { Err(refusal) }
        })
    }

    /// Applies the rules for the output of a job to the full queues among `needed`. Those that take
    /// the message anyway leave `needed`, and become part of `partial` again.
    pub(super) fn overdraw(
        &self,
        state: &mut State,
        message: &Overflowing<'_>,
        needed: &mut Route,
        partial: &mut PartialRoute,
    ) -> Result<(), NoRoom> {
        let Overflowing { known, route, sizes, rule, transaction, .. } = *message;
        let State { engine, effects, .. } = state;
        let stake = self.own_stake(engine, transaction);
        let sources: Vec<_> = self.sources(engine).flatten().collect();
        if stake == Stake::Nothing && sources.is_empty() {
            return Ok(());
        }
        let has_other_recipient =
            partial.route.reach() > 0 || !known.live.is_empty() || known.share != Share::Whole;
        let is_evicted = self.hold.as_ref().is_some_and(|it| it.is_evicted);
        let output = Output {
            session: self.acts_for.unwrap_or(self.id),
            sizes,
            must_not_fail: stake >= Stake::PossibleJob,
            // An abandoned queue must not stop the flow to the other recipients.
            may_be_dropped: stake == Stake::PossibleJob
                || has_other_recipient && rule.tolerates(Refusal::QueueFull),
            wait_stage: self.wait_stage(stake, transaction),
        };
        let position = |id| partial.full.binary_search_by_key(&id, |(id, _)| *id).ok();
        let is_full = |id| position(id).is_some_and(|at| partial.full[at].1 == Refusal::QueueFull);
        let has_acks = matches!(
            transaction.pending(),
            Some(With::Settles(acks)) if !acks.is_empty()
        );
        let (mut overdrawn, now_ms) = (Vec::new(), self.shard.clock.now_ms());
        for id in needed.queues().filter(|id| is_full(*id)) {
            for source in &sources {
                engine.note_full_target(id, *source, now_ms);
            }
            if sources.iter().any(|source| engine.overdraws_for(id, *source, sizes, now_ms)) {
                overdrawn.push(id);
                continue;
            }
            if stake == Stake::Nothing {
                continue;
            }
            let is_own = has_acks && engine.unacked_of(self.id).any(|(queue, _)| queue == id);
            let output = Output { must_not_fail: output.must_not_fail || is_own, ..output };
            match engine.find_output_capacity(id, output) {
                OutputCapacity::Overflows => {}
                OutputCapacity::Overdraws => overdrawn.push(id),
                OutputCapacity::Waits if !is_evicted => return Err(NoRoom::Held),
                OutputCapacity::Waits | OutputCapacity::Exhausted => {
                    if stake == Stake::UnguardedJob {
                        let name = engine.queue_name(id).map_or("", |(_, name)| name.as_str());
                        self.return_jobs(Refusal::QueueFull, name);
                        engine.snooze_jobs(output.session, id, now_ms, effects);
                    }
                    return Err(NoRoom::Refused(Refusal::QueueFull));
                }
            }
        }
        needed.retain(|id| !overdrawn.contains(&id));
        partial.full.retain(|(id, _)| !overdrawn.contains(id));
        partial.route = route.clone();
        partial.route.retain(|id| partial.full.binary_search_by_key(&id, |(id, _)| *id).is_err());
        Ok(())
    }

    fn wait_stage(&self, stake: Stake, transaction: &Transaction) -> WaitStage {
        let (hold, now_ms) = (self.hold.as_ref(), self.shard.clock.now_ms());
        if transaction.is_pending() {
            WaitStage::Transaction
        } else if stake < Stake::UnguardedJob && hold.is_none_or(|it| it.is_early(now_ms)) {
            // This paces a producer that shares its connection with a worker.
            WaitStage::Early
        } else if hold.is_some_and(|it| it.is_over(now_ms)) {
            WaitStage::Overdue
        } else {
            WaitStage::Normal
        }
    }

    /// Handles a message that lacks memory or disk space, in case its client would ack the job
    /// regardless. Returns true if it has to wait instead of failing.
    #[cold]
    pub(super) fn guard_rejected(
        &self,
        engine: &Engine,
        refusal: Refusal,
        transaction: &Transaction,
    ) -> bool {
        let is_unguarded = || self.stake(engine, transaction) == Stake::UnguardedJob;
        match refusal {
            Refusal::MemoryAlarm | Refusal::MemoryFull | Refusal::DiskFull => {
                !self.mode.waits_after(refusal) && is_unguarded()
            }
            // A quota has no overdraft, so waiting could deadlock.
            Refusal::NamespaceQuota if is_unguarded() => {
                self.return_jobs(refusal, "memory");
                false
            }
            _ => false,
        }
    }

    /// Ends the session because its output can neither be stored nor wait.
    pub(crate) fn return_jobs(&self, refusal: Refusal, subject: &str) {
        let cause = refusal.explain(subject);
        let sentence = format!("requeued the unacked messages because a publish failed: {cause}");
        self.outbox.close_because(Refused { refusal, sentence });
    }

    /// Notes a rejected message. The connection's further acks do not count if it is ending.
    pub(crate) fn note_rejection(&self, refusal: Refusal) {
        if self.confirms.is_some() && (refusal.is_shutdown() || self.outbox.is_closed()) {
            self.outbox.lose_output();
        }
    }

    /// Adds the results of verdicts that follow a dropped publish.
    #[cold]
    pub(crate) fn ignore_verdicts(&self, count: usize, results: &mut Vec<Result<u32, Refusal>>) {
        let refusal = self.outbox.refusal().unwrap_or(Refusal::Closing);
        results.extend(std::iter::repeat_n(Err(refusal), count));
    }
}
