//! Transactions, which write messages together with acks or a schedule's run in one WAL append. An
//! append is atomic, so a crash keeps all of it or none.

use super::ShardSession;
use super::output::Overflowing;
use super::publish::{Backpressure, Outgoing, PublishBuffers};
use super::publish_batch::Admission;
use super::publish_mode::PartialDelivery;
use crate::log::codec;
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::envelope;
use crate::shard::Shard;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::{
    Conditions, Handle, Name, NamespaceId, NoRoom, Operation, Properties, Publish, QueueId, Record,
    Refusal, Route, Selector, SessionId, Verdict,
};
use courant_storage::OpenBatch;
use std::sync::Arc;
use std::time::Duration;

/// The longest time that a commit waits for capacity.
const PATIENCE: Duration = Duration::from_secs(30);

/// The operations that are committed atomically with a batch of messages.
#[derive(Debug, Clone)]
pub(crate) enum With {
    /// Verdicts on the session's unacked deliveries.
    Settles(Vec<(Selector, Verdict)>),
    /// Verdicts on a queue's unacked deliveries, whichever session holds them.
    SettlesIn(QueueId, Vec<(Handle, Verdict)>),
    /// One of those, but it and the messages are only checked.
    DryRun(Box<Self>),
    /// The run of a schedule.
    Run(Run),
    /// A receipt: the route to its internal queue, and its stored form. The original of a message
    /// is deleted afterwards, so a message for an exchange must not be unroutable.
    Record(Arc<(Route, Vec<u8>)>),
    /// A deduplication key that is not part of a message. The transaction fails if it is in use.
    Key(courant_engine::UsedKey),
}

/// The state of the operations that accompany a batch.
#[derive(Debug, Default)]
pub(crate) enum Transaction {
    /// There are none, or they have been written.
    #[default]
    None,
    /// They will be written with the batch.
    Pending(With),
    /// One of them, or a message, would fail.
    Rejected(TransactionError),
}

impl Transaction {
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        matches!(self, Self::Pending(_))
    }

    /// Returns the pending operations, even if they are only checked.
    #[inline]
    pub(crate) fn pending(&self) -> Option<&With> {
        match self {
            Self::Pending(With::DryRun(with)) => Some(with),
            Self::Pending(with) => Some(with),
            Self::None | Self::Rejected(_) => None,
        }
    }

    /// Returns the bytes that pending operations need in the WAL besides those of the messages.
    pub(crate) fn bytes(&self) -> Option<usize> {
        let Self::Pending(with) = self else { return None };
        Some(match with {
            With::Record(it) => codec::PUBLISHED_BYTES_MAX + it.0.durable.len() + it.1.len(),
            With::Key(_) => codec::KEY_USED_BYTES_MAX,
            _ => 0,
        })
    }

    /// Removes the pending operations, so that they can be written.
    pub(crate) fn take_pending(&mut self) -> Option<With> {
        match std::mem::take(self) {
            Self::Pending(with) => Some(with),
            Self::None | Self::Rejected(_) => None,
        }
    }
}

/// The reason why a transaction was rejected. None of its operations took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionError {
    /// The index of the rejected operation. Messages are counted first, followed by verdicts.
    pub place: usize,
    /// The reason why the operation was rejected.
    pub refusal: Refusal,
}

/// The queues that [`Session::find_targets`] found for a message.
#[derive(Debug, Clone)]
pub struct Targets(pub(crate) Arc<[QueueId]>);

impl Targets {
    /// Returns the number of bytes that this value holds.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

impl ShardSession {
    /// Commits on this shard, with the deliveries of `queue` or else those of the session.
    pub(crate) async fn commit_here(
        &mut self,
        batch: &[Outgoing<'_>],
        queue: Option<&str>,
        verdicts: &[(Selector, Verdict)],
        is_dry_run: bool,
    ) -> Result<(), TransactionError> {
        let with = if let Some(queue) = queue {
            let id = self.shard.lock().engine.queue_of(self.id, Operation::Consume, queue);
            let id = id.map_err(|refusal| TransactionError { place: batch.len(), refusal })?;
            let handles = verdicts.iter().filter_map(|(selector, verdict)| match selector {
                Selector::One(handle) => Some((*handle, *verdict)),
                _ => None,
            });
            let handles: Vec<_> = {
                let engine = &self.shard.lock().engine;
                let current = |it: Handle| Handle { lease: engine.current_lease(it.lease), ..it };
                handles.map(|(it, verdict)| (current(it), verdict)).collect()
            };
            // A delivery that a restart has ended can be settled only while its entry is in memory.
            let loaded = self.step_with_pages(|engine, effects| {
                let cold = handles.iter().filter(|(it, _)| !engine.is_loaded(id, it.seq, effects));
                Ok((cold.count() == 0).then_some(()))
            });
            loaded.await.map_err(|refusal| TransactionError { place: batch.len(), refusal })?;
            With::SettlesIn(id, handles)
        } else {
            With::Settles(verdicts.to_vec())
        };
        let with = if is_dry_run { With::DryRun(Box::new(with)) } else { with };
        self.append_commit(batch, verdicts, with).await?;
        let committed = self.outbox().clone().committed(self.last_ticket).await;
        committed.map_err(|refusal| TransactionError { place: 0, refusal })
    }

    /// Like `publish_with`, but marks the result of a job with the ID that the job's publisher got.
    pub(crate) async fn append_commit(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
        with: With,
    ) -> Result<(), TransactionError> {
        if let ([result], [(job, Verdict::Ack)]) = (batch, verdicts)
            && let Selector::One(Handle { seq, .. }) | Selector::Message(seq) = *job
            && let Some(queue) = self.job_queue_of(result)
            && let Some(job) = self.read_one(&queue, seq).await
        {
            let job = job.map_err(|refusal| TransactionError { place: 1, refusal })?;
            let mut mark = job.first_id().seq.to_le_bytes().to_vec();
            mark.extend(job.properties(&mut Vec::new()).dedup_key.unwrap_or_default());
            let extension = Some((envelope::RESULT_OF, &mark[..]));
            let properties = &Properties { extension, ..*result.properties };
            return self.publish_with(&[Outgoing { properties, ..*result }], with).await;
        }
        self.publish_with(batch, with).await
    }

    /// Returns `NAME` if a message goes to the queue `NAME/results` and can be marked as a result.
    fn job_queue_of(&self, message: &Outgoing<'_>) -> Option<String> {
        let known = self.known.get(message.to.0 as usize)?;
        let Publish::Queue(name) = known.publish() else { return None };
        let queue = courant_engine::QueueRole::Results.owning_queue(name)?;
        message.properties.extension.is_none().then(|| queue.to_owned())
    }

    /// Atomically publishes a batch and writes the accompanying operations.
    pub(crate) async fn publish_with(
        &mut self,
        batch: &[Outgoing<'_>],
        with: With,
    ) -> Result<(), TransactionError> {
        loop {
            if let Ok(done) = self.publish_at_once(batch, with.clone()) {
                return done;
            }
            let room = tokio::time::timeout(PATIENCE, self.room_here()).await;
            room.map_err(|_| TransactionError { place: 0, refusal: Refusal::TooManyInFlight })?;
        }
    }

    /// Like `publish_with`, but fails instead of waiting for capacity.
    pub(crate) fn publish_at_once(
        &mut self,
        batch: &[Outgoing<'_>],
        with: With,
    ) -> Result<Result<(), TransactionError>, Backpressure> {
        self.buffers.transaction = Transaction::Pending(with);
        let published = self.publish_here(batch, true);
        let transaction = std::mem::take(&mut self.buffers.transaction);
        published?;
        Ok(match transaction {
            Transaction::None => Ok(()),
            Transaction::Rejected(error) => Err(error),
            Transaction::Pending(_) => {
                // The whole batch was rejected.
                let refusal = self.outcomes().iter().find_map(|outcome| outcome.err());
                Err(TransactionError { place: 0, refusal: refusal.unwrap_or(Refusal::Closing) })
            }
        })
    }

    /// Returns true if every message and accompanying operation would succeed, except in a dry run.
    /// Called with the lock held, immediately before they are admitted.
    pub(super) fn may_go_together(
        &self,
        state: &mut State,
        &Admission { now_ms, is_over_quota, is_disk_short, .. }: &Admission,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> bool {
        let mut noted = Vec::new();
        let checked = if is_disk_short {
            Err(TransactionError { place: 0, refusal: Refusal::DiskFull })
        } else {
            self.check_messages(state, now_ms, is_over_quota, batch, buffers, &mut noted)
        };
        // Undo the reservations. They only let later messages account for earlier ones.
        for (size, targets) in noted {
            state.engine.forget_in_flight(size, &targets);
        }
        let checked = checked.and_then(|()| {
            let engine = &mut state.engine;
            let undone = |nth, refusal| TransactionError { place: batch.len() + nth, refusal };
            let Some(with) = buffers.transaction.pending() else { return Ok(()) };
            match with {
                With::Settles(verdicts) => {
                    verdicts.iter().enumerate().try_for_each(|(nth, (selector, _))| {
                        let may = engine.may_settle(self.id, *selector);
                        if let (Err(Refusal::NotOpen), Selector::One(handle)) = (may, selector) {
                            engine.note_failed_ack(*handle, now_ms);
                        }
                        may.map_err(|why| undone(nth, why))
                    })
                }
                With::SettlesIn(queue, verdicts) => {
                    verdicts.iter().enumerate().try_for_each(|(nth, (handle, _))| {
                        let may = engine.may_settle_open((self.id, *queue), *handle);
                        if may == Err(Refusal::NotOpen) {
                            engine.note_failed_ack(*handle, now_ms);
                        }
                        may.map_err(|why| undone(nth, why))
                    })
                }
                // The caller recognizes a duplicate by its key, not by this error.
                With::Key(key) if engine.first_with(key.hash, now_ms).is_some() => {
                    Err(undone(0, Refusal::TooManyRequests))
                }
                _ => Ok(()),
            }
        });
        if let Err(undone) = checked {
            buffers.outcomes.extend(batch.iter().map(|_| Err(undone.refusal)));
            buffers.transaction = Transaction::Rejected(undone);
        } else if let Transaction::Pending(With::DryRun(_)) = buffers.transaction {
            buffers.transaction = Transaction::None;
        }
        buffers.transaction.is_pending()
    }

    fn check_messages(
        &self,
        state: &mut State,
        now_ms: u64,
        is_over_quota: bool,
        batch: &[Outgoing<'_>],
        buffers: &PublishBuffers,
        noted: &mut Vec<(u32, Vec<u8>)>,
    ) -> Result<(), TransactionError> {
        let mut routes = buffers.routes.iter();
        for (place, message) in batch.iter().enumerate() {
            let undone = |refusal| TransactionError { place, refusal };
            let known = self.known.get(message.to.0 as usize);
            let known = known.ok_or(undone(Refusal::NoSuchQueue))?;
            let own = if known.needs_headers() { routes.next() } else { None };
            let route = own.unwrap_or(&known.route).as_ref().map_err(|refusal| undone(*refusal))?;
            if route.is_undeclared && route.reach() == 0 && known.live.is_empty() {
                return Err(undone(Refusal::NoSuchTopic));
            }
            let names = (known.text.exchange(), known.text.key());
            if route.reach() == 0
                && matches!(buffers.transaction, Transaction::Pending(With::Record(_)))
                && matches!(known.publish(), Publish::Exchange(..))
                && self.shard.router.targets(route, names).is_empty()
            {
                return Err(undone(Refusal::NoSuchBinding));
            }
            let mut envelope = Vec::new();
            envelope::encode(&mut envelope, names, known.text.publisher(), message.properties);
            let size = size_of_message(envelope.len(), message.payload.len()).map_err(undone)?;
            conditions_of(now_ms, message.properties).map_err(undone)?;
            let transaction = &buffers.transaction;
            self.check_shares(state, route, transaction).map_err(undone)?;
            if !route.transient.is_empty() && is_over_quota {
                return Err(undone(Refusal::NamespaceQuota));
            }
            let body = u32::try_from(message.payload.len()).unwrap_or(size);
            let rule = PartialDelivery::Never;
            let sizes = (size, body);
            let limited = Overflowing { known, route, sizes, may_hold: false, rule, transaction };
            let room = self.find_capacity(state, &limited);
            room.map_err(|why| match why {
                NoRoom::Refused(refusal) => undone(refusal),
                NoRoom::Held => undone(Refusal::QueueFull),
            })?;
            let mut targets = route.durable.to_vec();
            route.transient.iter().for_each(|id| targets.extend_from_slice(&id.0.to_le_bytes()));
            let counted = if route.counts_bodies { body } else { size };
            state.engine.note_in_flight(counted, &targets);
            noted.push((counted, targets));
        }
        Ok(())
    }
}

impl Shard {
    /// Writes the accompanying operations after the messages of a batch.
    pub(crate) fn put_with(
        &self,
        state: &mut State,
        (session, now_ms): (SessionId, u64),
        with: With,
        open: &mut OpenBatch,
    ) {
        let verdicts = match with {
            With::Settles(verdicts) => verdicts,
            With::DryRun(_) => return,
            With::SettlesIn(queue, verdicts) => {
                for (Handle { seq, lease }, verdict) in verdicts {
                    let (said, effects) = (((verdict, ""), now_ms), &mut state.effects);
                    let message = [(seq, Some(lease))];
                    // The delivery has been verified to be unacked.
                    state.engine.without_repeats(|engine| {
                        let _ = engine.settle_in((session, queue), &message, said, effects);
                    });
                    Stats::add(&self.stats.settled, 1);
                }
                self.put_settles(state, open);
                return;
            }
            With::Key(key) => {
                let key = courant_engine::UsedKey { seq: state.engine.number(), ..key };
                state.engine.note_key(key, now_ms, true);
                self.put(open, key.seq, &Record::KeyUsed { key, time_ms: now_ms });
                return;
            }
            With::Run(run) => {
                self.put(open, state.engine.number(), &run.record());
                // A run on request covers no due time.
                if run.done_ms > 0 {
                    state.appended_runs.insert((run.namespace, run.name), run.done_ms);
                }
                return;
            }
            With::Record(record) => {
                let (route, body) = &*record;
                let size = u32::try_from(body.len()).unwrap_or(u32::MAX);
                // The size has been verified.
                let Ok(seq) = state.engine.admit(size) else { return };
                let conditions = Conditions { admitted_ms: now_ms, ..Conditions::default() };
                self.put_message(open, seq, (route, &conditions, None), |out| {
                    out.extend_from_slice(body);
                });
                state.engine.note_in_flight(size, &route.durable);
                return;
            }
        };
        for (selector, verdict) in verdicts {
            let (effects, mut settled) = (&mut state.effects, 0);
            state.engine.without_repeats(|engine| {
                while let Ok(count) = engine.settle(session, selector, verdict, now_ms, effects) {
                    settled += u64::from(count);
                    // A cumulative verdict is applied in steps.
                    let has_more = matches!(selector, Selector::UpTo(it) if engine.is_open(it));
                    if !has_more || count == 0 {
                        break;
                    }
                }
            });
            Stats::add(&self.stats.settled, settled);
        }
        self.put_settles(state, open);
    }
}

/// A run of a schedule, and the time up to which it covers the due times.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) namespace: NamespaceId,
    pub(crate) name: Name,
    pub(crate) done_ms: u64,
    pub(crate) ran_ms: u64,
}

impl Run {
    pub(crate) fn record(&self) -> Record<'_> {
        let Self { namespace, name, done_ms, ran_ms } = self;
        let (namespace, done_ms, ran_ms) = (*namespace, *done_ms, *ran_ms);
        Record::ScheduleRan { namespace, name: name.as_str(), done_ms, ran_ms }
    }
}
