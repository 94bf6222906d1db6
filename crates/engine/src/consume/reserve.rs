//! Returns a job to the worker that has kept running it during a clean restart.
//!
//! A shutdown requeues the jobs of workers as *reserved*, which delays them until shortly after the
//! next start. A worker that reconnects extends its old handles, and gets those jobs at once.
//! The end of a worker's node in a cluster reserves its jobs too.

use crate::consume::dispatch::delivery;
use crate::effect::{CanceledJob, DeliveryRun, Effects};
use crate::engine::Engine;
use crate::id::SubscriptionId;
use crate::queue::chunks::Next;
use crate::queue::delays::RESERVED;

impl Engine {
    /// Starts the time for which reserved jobs wait for their workers. Call it at each start.
    pub fn begin_reservations(&mut self, now_ms: u64) {
        self.queues.edit_all(|queue| queue.begin_reservations(now_ms));
    }

    /// Delivers the reserved jobs that workers have reported, except those whose pages are missing.
    #[cold]
    pub(super) fn return_reserved(&mut self, now_ms: u64, effects: &mut Effects) {
        for (id, seq) in std::mem::take(&mut self.volatile.reported_jobs) {
            self.return_to_worker((id, seq), now_ms, effects);
        }
    }

    /// The worker is already running the job, so its prefetch limit does not apply.
    fn return_to_worker(
        &mut self,
        (subscription, seq): (SubscriptionId, u64),
        now_ms: u64,
        effects: &mut Effects,
    ) -> Option<()> {
        let holder = self.volatile.subscriptions.get(subscription.0).filter(|it| !it.is_ended)?;
        let (queue, session, visibility_ms) = (holder.queue, holder.session, holder.visibility_ms);
        let entry = match self.find_waiting(queue, seq) {
            Next::Entry(entry) if !self.volatile.leases.is_full() => entry,
            Next::Cold(absent) => {
                self.want_page(queue, &absent, effects);
                self.volatile.reported_jobs.insert((subscription, seq));
                return None;
            }
            Next::None => {
                effects.missing_jobs.push(CanceledJob { session, subscription, seq });
                return None;
            }
            Next::Entry(_) => return None,
        };
        let taken = self.queues.edit(queue, |there| {
            let past = Some(there.past_of(seq)).filter(|it| it.not_before_ms == RESERVED)?;
            there.totals.delivered += 1;
            there.take_again(entry, past.attempts.deliveries.saturating_add(1))
        })??;
        let lease =
            self.lease_again((subscription, Some(visibility_ms)), (queue, taken), now_ms)?;
        let start = u32::try_from(effects.deliveries.len()).ok()?;
        effects.deliveries.push(delivery(&taken, (queue, lease), self.durable.suspect_below));
        effects.runs.push(DeliveryRun { session, subscription, queue, start, end: start + 1 });
        Some(())
    }
}
