//! Purges queues in small steps. `state/task.rs` describes the life of such a task.

use crate::access::Operation;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::{SessionId, WorkerId};
use crate::limits::{LOOKED_AT_MAX, STEP_MESSAGES_MAX};
use crate::name::QueueId;
use crate::queue::chunks::Chunks;
use crate::queue::{Need, Queue};
use crate::record::{Record, WorkerKind};
use crate::refusal::Refusal;
use crate::state::task::{Progress, Task, Worker};
use std::ops::Bound;

impl Engine {
    /// Decides to empty a queue of what is ready in it now. Says how many messages that are, and
    /// which record begins it, if one does.
    pub fn admit_purge(
        &mut self,
        session: SessionId,
        name: &str,
    ) -> Result<(u64, Option<Record<'static>>), Refusal> {
        let queue = self.queue_of(session, Operation::Consume, name)?;
        let ready = self.counts(queue).map_or(0, |counts| counts.ready + counts.delayed);
        let in_flight = self.queues.get(queue).map_or(0, Queue::in_flight);
        if ready + in_flight == 0 {
            return Ok((0, None));
        }
        let (kind, below) = (WorkerKind::Purge, self.volatile.next_seq);
        let next = &mut self.volatile.pending.next_worker;
        *next = (*next).max(self.durable.next_worker);
        let number = *next;
        if number + 1 >= WorkerId::TRANSIENT {
            return Err(Refusal::TooManyQueues);
        }
        *next += 1;
        if queue.is_durable() {
            let id = WorkerId(number);
            return Ok((ready, Some(Record::WorkerBegun { id, kind, queue, below })));
        }
        let id = WorkerId(number | WorkerId::TRANSIENT);
        self.volatile.workers.insert(id, Worker::new(Task { kind, queue, below }));
        Ok((ready, None))
    }

    /// Returns true if a queue still has purged messages, so that it must not deliver any.
    #[inline]
    pub fn is_purging(&self, queue: QueueId) -> bool {
        let workers = &self.volatile.workers;
        !workers.is_empty() && workers.values().any(|it| !it.is_over && it.task.queue == queue)
    }

    /// Returns true if [`Self::work`] has something to do.
    pub fn has_work(&self) -> bool {
        self.volatile.workers.values().any(|worker| !worker.is_over)
            || !self.volatile.remains.is_empty()
    }

    /// Does a step of the workers. Says whether there may be more to do at once; if not, there may
    /// be once what is in [`Effects::wanted`] was installed, or settles were written.
    pub fn work(&mut self, now_ms: u64, effects: &mut Effects) -> bool {
        let Self { queues, volatile, .. } = self;
        let (mut left, mut gone) = (STEP_MESSAGES_MAX, Vec::new());
        let mut running: Vec<_> = volatile.workers.iter_mut().filter(|it| !it.1.is_over).collect();
        // Each queue waits for its purge, so a short one must not wait behind a long one.
        running.sort_unstable_by_key(|(id, worker)| (worker.done, **id));
        for (id, worker) in running {
            if left == 0 {
                break;
            }
            let done = queues.edit(worker.task.queue, |queue| {
                let (done, is_over) = queue.purge((worker.task.below, now_ms), &mut left, effects);
                if is_over {
                    queue.needs(Need::Turn);
                }
                (done, is_over)
            });
            let (done, is_over) = done.unwrap_or((0, true));
            worker.done += done;
            worker.is_over = is_over;
            if is_over {
                gone.push(*id);
            }
        }
        for id in gone {
            if id.is_recorded() {
                volatile.ended.push(id);
            } else {
                volatile.workers.remove(&id);
            }
        }
        left == 0 || free_remains(&mut volatile.remains, left, effects)
    }

    /// Every worker and how far it has come.
    pub fn workers(&self) -> Vec<Progress> {
        self.volatile.workers.iter().filter_map(|(id, worker)| self.progress(*id, worker)).collect()
    }

    /// Workers behind one, at most `count`, that are about queues which the session may look at.
    pub fn list_workers(
        &self,
        session: SessionId,
        after: Option<WorkerId>,
        count: usize,
    ) -> Result<(Vec<Progress>, Option<WorkerId>), Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let mut found = Vec::new();
        let mut last = None;
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.volatile.workers.range((first, Bound::Unbounded));
        for (looked_at, (id, worker)) in behind.enumerate() {
            if found.len() >= count.max(1) || looked_at >= LOOKED_AT_MAX {
                return Ok((found, last));
            }
            last = Some(*id);
            let queue = self.queues.get(worker.task.queue);
            let is_seen = queue.is_some_and(|queue| {
                queue.namespace == who.namespace
                    && who.allow_queue(session.0, Operation::Inspect, queue).is_ok()
            });
            found.extend(self.progress(*id, worker).filter(|_| is_seen));
        }
        Ok((found, None))
    }

    fn progress(&self, id: WorkerId, worker: &Worker) -> Option<Progress> {
        let Task { kind, queue, .. } = worker.task;
        let queue = self.queues.get(queue)?;
        let namespace = self.durable.namespaces.get(&queue.namespace)?.name.clone();
        let ready = self.counts(queue.id).map_or(0, |counts| counts.ready);
        Some(Progress { id, kind, namespace, queue: queue.name.clone(), done: worker.done, ready })
    }
}

/// Frees the bodies of as many messages of queues that are gone. Returns true if there
/// are more.
fn free_remains(remains: &mut Vec<Chunks>, mut left: usize, effects: &mut Effects) -> bool {
    while left > 0
        && let Some(chunks) = remains.last_mut()
    {
        let step: Vec<_> = chunks.iter().take(left).collect();
        left -= step.len();
        for entry in &step {
            chunks.kill(entry.position);
            effects.freed.push(entry.seq);
        }
        if step.is_empty() || chunks.alive() == 0 {
            remains.pop();
        }
    }
    !remains.is_empty()
}
