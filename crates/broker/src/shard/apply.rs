//! Applies the records that the WAL has committed, in steps, and dispatches the resulting
//! deliveries.

use crate::delivery::fan_out::touch;
use crate::error::CodecError;
use crate::log::codec;
use crate::log::recovery::frees_space;
use crate::message::envelope;
use crate::shard::state::State;
use crate::shard::{Shard, Touched};
use crate::stats::Stats;
use courant_engine::{AHEAD, Definition, QueueId, Record};
use courant_engine::{Name, NamespaceId};
use courant_storage::kind::CALLERS_FIRST;
use courant_storage::{Batch, Frame};
use std::sync::Arc;

/// The number of records that are applied before the lock is released.
const APPLY_STEP: usize = 1024;

/// The maximum size of a record about one message. Larger records count as several.
const RECORD_BYTES: usize = 64;

/// The number of queues with ready messages at which a dispatch runs. It is small enough that they
/// are still in the CPU cache.
const DIRTY_STEP: usize = 64;

impl Shard {
    /// Applies a committed batch in steps. Stops at a record that cannot be decoded, because the
    /// state would otherwise diverge from the WAL.
    pub(crate) fn apply(
        &self,
        batch: &Arc<Batch>,
        touched: &mut Touched,
    ) -> Result<(), CodecError> {
        let mut frames = batch
            .frames()
            .filter(|(_, frame)| frame.lane == self.lane() && frame.kind >= CALLERS_FIRST)
            .map(|(_, frame)| frame)
            .fuse();
        let mut is_done = false;
        while !is_done {
            let Ok(mut guard) = self.lock_intact() else { return Ok(()) };
            let state = &mut *guard;
            state.recent = Some(Arc::clone(batch));
            let mut left = APPLY_STEP;
            // No dispatch runs while homes resume, so it would not lower this count.
            let dirty_max = if state.is_resuming { usize::MAX } else { DIRTY_STEP };
            while !is_done && left > 0 && state.engine.dirty() < dirty_max {
                let next: [_; AHEAD] = std::array::from_fn(|_| frames.next());
                let records =
                    next.iter().flatten().map(|frame| 1 + frame.head.len() / RECORD_BYTES);
                state.read_ahead(&next);
                for frame in next.iter().flatten() {
                    self.apply_frame(state, frame, touched)?;
                }
                is_done = next.last().is_none_or(Option::is_none);
                left = left.saturating_sub(records.sum());
            }
            self.dispatch(state, touched);
        }
        Stats::add(&self.stats.batches_committed, 1);
        Ok(())
    }

    fn apply_frame(
        &self,
        state: &mut State,
        frame: &Frame<'_>,
        touched: &mut Touched,
    ) -> Result<(), CodecError> {
        state.applied_seq = frame.seq.0;
        let (kind, seq) = ((frame.kind, frame.version), (frame.seq.0, frame.body_len));
        // Match by reference. A copy would load wider pieces than were just stored, which stalls
        // the CPU until those stores have reached the cache.
        match &mut codec::decode(kind, seq, frame.head, &mut state.scratch) {
            Ok(record) => {
                if let Record::Published { conditions, .. } = record {
                    conditions.first_seq = envelope::first_seq(frame.body);
                }
                state.engine.apply(record, &mut state.effects);
                self.follow(&mut state.changed_schedules, record, touched);
                state.freeing += u64::from(frees_space(record));
                Ok(())
            }
            Err(error) => Err(*error),
        }
    }

    /// Applies the effects that a record has outside the engine.
    #[inline]
    fn follow(
        &self,
        schedules: &mut Vec<(NamespaceId, Name)>,
        record: &Record<'_>,
        touched: &mut Touched,
    ) {
        match *record {
            Record::ExchangeDeleted { id } => {
                for target in self.router.remove_exchange(id) {
                    target.outbox.cancel(target.tag, courant_engine::Cause::QueueDeleted);
                    touch(touched, &target.outbox);
                }
            }
            Record::ScheduleSet { namespace, name, .. }
            | Record::ScheduleEnded { namespace, name } => {
                schedules.extend(Name::new(name.as_bytes()).map(|name| (namespace, name)));
            }
            Record::Defined(ref definition) if definition.is_push() => self.pushes.notify(),
            Record::Defined(ref it) if matches!(**it, Definition::Accounts(..)) => {
                self.users.changes.send_replace(());
            }
            Record::Defined(ref it)
                if matches!(**it, Definition::Routes(..) | Definition::Layout(_)) =>
            {
                self.routing.changes.send_replace(());
            }
            _ => {}
        }
    }
}

impl State {
    /// Prefetches the queues of the next frames, if they carry messages for several queues.
    fn read_ahead(&self, frames: &[Option<Frame<'_>>; AHEAD]) {
        let (mut ids, mut count) = ([QueueId(0); AHEAD], 0);
        for frame in frames.iter().flatten() {
            if let Some(id) = codec::first_target(frame.kind, frame.head)
                && (count == 0 || ids[count - 1] != id)
            {
                ids[count] = id;
                count += 1;
            }
        }
        if count > 1 {
            self.engine.read_ahead(&ids[..count]);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::log::codec::Form;
    use crate::{Broker, Options, QueueOptions, Refusal};
    use courant_storage::{Purpose, Urgency};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn after_a_record_that_is_not_understood_nothing_is_confirmed() {
        let broker = Broker::in_memory(Options::default()).expect("it opens");
        let mut client = broker.session("client").expect("a session");
        client.declare_queue("before", QueueOptions::default()).await.expect("declared");
        {
            let shard = &client.session().local().shard;
            let mut state = shard.lock();
            let meta = shard.meta(Form { kind: 0x7f, ..Form::PLAIN }, state.engine.number());
            let append = &mut |open: &mut courant_storage::OpenBatch| {
                open.push(meta, &[b"of another kind"], &[]);
            };
            shard.append(Urgency::Now, Purpose::Upkeep, append).expect("appended");
        }
        let declared = client.declare_queue("behind", QueueOptions::default()).await;
        assert_eq!(declared, Err(Refusal::LogPoisoned));
        assert!(broker.is_poisoned());
    }
}
