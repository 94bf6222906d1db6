//! The messages that a worker holds: it starts their handlers, extends their leases and reports
//! their outcomes to the broker.

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use courant_wire::binary::Verdict;
use courant_wire::{Handle, MessageId};
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout};

use super::Settings;
use super::handler::{Failure, Handler, Job, JobError};
use super::outcomes::{Identity, Outcome, Outcomes};
use super::outputs::{Outputs, TROUBLE_DELAY};
use super::reason::Reason;
use crate::client::{Client, Status};
use crate::connection::dial::jittered;
use crate::limits::{SHUTDOWN_STEP_WITHIN, milliseconds};
use crate::message::{Message, Origin};
use crate::trace::TraceContext;

/// The longest interval at which the pool checks for overdue handlers.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The longest interval between renewals. A canceled job keeps its ordering key for twice as long.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(5);
/// How long a retry waits for the canceled handler of its message.
const STOP_WITHIN: Duration = Duration::from_secs(10);
/// The pause before the pool asks the broker to store its outcomes.
const SYNC_EVERY: Duration = Duration::from_millis(20);

/// Something that the pool must react to.
pub(super) enum Event {
    Finished(Result<(Id, Result<(), JobError>), JoinError>),
    RenewalDue,
    CheckDue,
    LeasesLost(Vec<Handle>),
    /// The broker has stored the outcomes that were sent before this time, if there is one.
    Synced(Option<Instant>),
    ConnectionChanged,
}

/// The unacked messages of a worker. Dropping the pool cancels its handlers.
pub(super) struct Pool {
    client: Client,
    settings: Settings,
    status: watch::Receiver<Status>,
    /// The connection that delivered the waiting messages.
    epoch: u64,
    waiting: VecDeque<Job>,
    /// This includes canceled handlers that have not stopped yet, which still occupy a slot.
    running: HashMap<Id, Running>,
    outcomes: Outcomes,
    handlers: JoinSet<Result<(), JobError>>,
    renewals: JoinSet<Vec<Handle>>,
    sync: JoinSet<Option<Instant>>,
    renewal_timer: Interval,
    check_timer: Interval,
}

struct Running {
    job: Job,
    delivery: Delivery,
    /// The delivery of a job that was canceled or has lost its lease. The pool extends it until the
    /// handler has stopped, so that the next job of its ordering key does not start earlier.
    revoked: Option<Job>,
    task: AbortHandle,
    since: Instant,
}

/// The delivery to which a handler's outcome applies.
enum Delivery {
    Held(Job),
    /// The connection was lost at this time, and the message has not been redelivered yet.
    Awaited(Instant),
    /// The handler was canceled at this time.
    Canceled(Instant),
}

impl Running {
    fn cancel(&mut self) {
        if !matches!(self.delivery, Delivery::Canceled(_)) {
            self.delivery = Delivery::Canceled(Instant::now());
        }
        self.job.cancel();
        self.task.abort();
    }

    /// Cancels the handler, and keeps its delivery, if it has one, until it has stopped.
    fn revoke(&mut self) {
        self.revoked = self.held().cloned();
        self.cancel();
    }

    fn held(&self) -> Option<&Job> {
        if let Delivery::Held(job) = &self.delivery { Some(job) } else { None }
    }

    fn handles(&self, message: &Message) -> bool {
        self.job.id() == message.id() && self.job.queue() == message.queue()
    }
}

fn timer(period: Duration) -> Interval {
    let mut timer = interval_at(Instant::now() + period, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

impl Pool {
    pub(super) fn new(client: Client, settings: Settings) -> Self {
        Self {
            status: client.status(),
            epoch: client.epoch(),
            client,
            settings,
            waiting: VecDeque::new(),
            running: HashMap::new(),
            outcomes: Outcomes::default(),
            handlers: JoinSet::new(),
            renewals: JoinSet::new(),
            sync: JoinSet::new(),
            renewal_timer: timer(RENEW_EVERY_MAX.min(settings.lease / 3)),
            check_timer: timer(CHECK_EVERY.min(settings.lease)),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running
            .values()
            .all(|it| matches!(it.delivery, Delivery::Canceled(_)) && it.revoked.is_none())
    }

    /// Adds a delivery. If a lost connection interrupted an earlier one of the same message, this
    /// one takes its place.
    pub(super) async fn add(&mut self, job: Job) {
        self.follow_connection();
        if job.delivered.epoch != self.epoch {
            return;
        }
        if job.may_be_repeated() {
            let awaits = |it: &&mut Running| matches!(it.delivery, Delivery::Awaited(_));
            if let Some(running) =
                self.running.values_mut().filter(awaits).find(|it| it.handles(&job))
            {
                running.job.continue_with(&job);
                running.delivery = Delivery::Held(job);
                return;
            }
        }
        // A first delivery with a known ID comes from a broker with new data.
        if let Some(outcome) = self.outcomes.take(Identity::of(&job))
            && job.may_be_repeated()
        {
            return self.report(&job, outcome).await;
        }
        self.waiting.push_back(job);
    }

    /// Drops a job that the broker has canceled, or cancels its handler.
    pub(super) async fn cancel(&mut self, origin: &Arc<Origin>, id: MessageId) {
        self.follow_connection();
        let is_it = |job: &Job| job.id() == Some(id) && Arc::ptr_eq(&job.origin, origin);
        let index = self.waiting.iter().position(is_it);
        let waiting = index.and_then(|index| self.waiting.remove(index));
        let running = self.running.values_mut().find(|it| match &it.delivery {
            Delivery::Held(job) => is_it(job),
            // The job can be from an earlier subscription to the same queue.
            Delivery::Awaited(_) => it.job.id() == Some(id) && it.job.origin.queue == origin.queue,
            Delivery::Canceled(_) => false,
        });
        if waiting.is_some() || running.is_some() {
            let (queue, id) = (origin.queue.as_deref(), tracing::field::display(id));
            tracing::info!(queue, id, "a job was canceled");
        }
        if let Some(running) = running {
            running.revoke();
        }
        if let Some(job) = waiting {
            job.release().await;
        }
    }

    /// Starts handlers for the waiting messages, up to the concurrency limit. A message does not
    /// start while an earlier handler of it still runs.
    pub(super) fn start_waiting<A: 'static>(&mut self, handler: &impl Handler<A>) {
        while self.running.len() < self.settings.concurrency
            && let Some(index) = self.waiting.iter().position(|job| !self.is_running(job))
            && let Some(job) = self.waiting.remove(index)
        {
            let task =
                self.handlers.spawn(run(handler.clone(), job.clone(), self.settings.timeout));
            let (delivery, since) = (Delivery::Held(job.clone()), Instant::now());
            self.running.insert(task.id(), Running { job, delivery, revoked: None, task, since });
        }
    }

    fn is_running(&self, job: &Job) -> bool {
        let is_stuck = |it: &Running| match it.delivery {
            Delivery::Canceled(at) => at.elapsed() > STOP_WITHIN,
            _ => false,
        };
        job.may_be_repeated() && self.running.values().any(|it| it.handles(job) && !is_stuck(it))
    }

    /// Waits for the next event. This method is cancel safe.
    pub(super) async fn next_event(&mut self) -> Event {
        self.sync_outcomes();
        tokio::select! {
            biased;
            Ok(()) = self.status.changed() => Event::ConnectionChanged,
            _ = self.renewal_timer.tick() => Event::RenewalDue,
            _ = self.check_timer.tick() => Event::CheckDue,
            Some(synced) = self.sync.join_next() => Event::Synced(synced.unwrap_or_default()),
            Some(finished) = self.handlers.join_next_with_id() => Event::Finished(finished),
            Some(lost) = self.renewals.join_next() => Event::LeasesLost(lost.unwrap_or_default()),
        }
    }

    pub(super) async fn apply(&mut self, event: Event) {
        self.follow_connection();
        match event {
            Event::Finished(Ok((id, result))) => self.finish(id, result).await,
            Event::Finished(Err(error)) => self.finish(error.id(), Err(panicked(error))).await,
            Event::RenewalDue => self.renew(),
            Event::CheckDue => {
                self.check_handlers().await;
                if self.client.current_status().is_connected {
                    self.outcomes.expire(self.settings.lease);
                }
            }
            Event::LeasesLost(lost) => {
                let is_lost = |job: &Job| job.handle().is_some_and(|it| lost.contains(&it));
                // A lease that the broker still has would cost an attempt when it expires.
                for job in self.waiting.iter().filter(|job| is_lost(job)) {
                    job.release().await;
                }
                self.waiting.retain(|job| !is_lost(job));
                let running = self.running.values_mut().filter(|it| !it.job.is_complete());
                running.filter(|it| it.held().is_some_and(is_lost)).for_each(Running::revoke);
            }
            Event::Synced(Some(before)) => self.outcomes.note_stored(before),
            Event::Synced(None) => {}
            Event::ConnectionChanged => {
                self.outcomes.note_reconnect();
                self.report_survival();
            }
        }
    }

    /// Extends the leases of earlier connections. The broker rejects that, but learns that their
    /// jobs did not crash. The client restores its subscriptions before it sends any request.
    pub(super) fn report_survival(&mut self) {
        let live = self.running.values().filter(|it| !matches!(it.delivery, Delivery::Canceled(_)));
        let old = live.filter(|it| it.job.delivered.epoch != self.epoch).map(|it| it.job.handle());
        let handles: Vec<_> = old.chain(self.outcomes.lost_handles()).flatten().collect();
        if !handles.is_empty() && self.client.current_status().is_connected {
            let (client, lease) = (self.client.clone(), self.settings.lease);
            self.renewals.spawn(async move {
                extend(&client, &handles, lease).await;
                Vec::new()
            });
        }
    }

    /// Gives up the deliveries of a connection that has ended. Their handlers continue.
    fn follow_connection(&mut self) {
        let epoch = self.client.epoch();
        if std::mem::replace(&mut self.epoch, epoch) == epoch {
            return;
        }
        self.detach(|_| true);
    }

    /// Gives up the deliveries of a queue whose messages the broker has requeued.
    pub(super) fn await_redeliveries(&mut self, queue: Option<&str>) {
        self.detach(|job| queue.is_some() && job.queue() == queue);
    }

    fn detach(&mut self, is_requeued: impl Fn(&Job) -> bool) {
        self.waiting.retain(|job| !is_requeued(job));
        self.renewals.abort_all();
        self.outcomes.note_disconnect();
        for running in self.running.values_mut() {
            running.revoked.take_if(|job| is_requeued(job));
        }
        for running in self.running.values_mut().filter(|it| it.held().is_some_and(&is_requeued)) {
            running.delivery = Delivery::Awaited(Instant::now());
        }
    }

    /// Cancels the handlers whose messages were not redelivered within a lease, and those that
    /// ignore their timeout. A revoked delivery is released at that timeout.
    async fn check_handlers(&mut self) {
        let Settings { lease, timeout: time_max, .. } = self.settings;
        // A handler that blocks its thread does not stop, so other workers get a turn.
        if self.running.values().any(|it| matches!(it.delivery, Delivery::Canceled(_))) {
            for job in std::mem::take(&mut self.waiting) {
                let _ = job.snooze(0).await;
            }
        }
        let (mut failed, mut overdue) = (Vec::new(), Vec::new());
        for running in self.running.values_mut() {
            let duration = running.since.elapsed();
            if duration >= time_max {
                overdue.extend(running.revoked.take());
            }
            if matches!(running.delivery, Delivery::Awaited(since) if since.elapsed() >= lease)
                || duration >= time_max.saturating_add(lease)
            {
                failed.extend(running.held().map(|job| (job.clone(), duration)));
                running.cancel();
            }
        }
        for job in overdue {
            job.release().await;
        }
        for (job, duration) in failed {
            self.report(&job, Err(timed_out(time_max).after(duration))).await;
        }
    }

    /// Asks the broker to store the sent outcomes. They are then forgotten, so that a rewind can
    /// repeat their messages.
    fn sync_outcomes(&mut self) {
        let Some(id) = self.outcomes.last_sent().filter(|_| self.sync.is_empty()) else { return };
        let client = self.client.clone();
        self.sync.spawn(async move {
            sleep(SYNC_EVERY).await;
            let before = Instant::now();
            // A handle without a lease acks nothing, but its response covers all earlier acks.
            client.settle(Verdict::Ack, &[Handle { id, lease: None }]).await.ok().map(|_| before)
        });
    }

    /// Returns the messages whose handlers have not started.
    pub(super) async fn return_waiting(&mut self) {
        for job in std::mem::take(&mut self.waiting) {
            give_back(&job).await;
        }
    }

    /// Cancels the remaining handlers, and returns their messages once they have stopped.
    pub(super) async fn return_running(&mut self) {
        let held: Vec<_> = self.running.values().filter_map(Running::held).cloned().collect();
        let revoked: Vec<_> =
            self.running.values_mut().filter_map(|it| it.revoked.take()).collect();
        self.running.values_mut().for_each(Running::cancel);
        // A handler that blocks its thread does not stop.
        let _ = timeout(SHUTDOWN_STEP_WITHIN, self.handlers.shutdown()).await;
        for job in held {
            give_back(&job).await;
        }
        for job in revoked {
            job.release().await;
        }
    }

    /// Reports the outcome of a handler, or keeps it for the redelivery.
    async fn finish(&mut self, id: Id, result: Result<(), JobError>) {
        let Some(Running { job, delivery, revoked, since, .. }) = self.running.remove(&id) else {
            return;
        };
        if let Some(revoked) = revoked {
            return revoked.release().await;
        }
        let (outcome, old) = (result.map_err(|error| error.after(since.elapsed())), job.handle());
        // A plain ack could end the job without its result.
        let is_in_doubt = outcome.is_ok() && job.may_have_result();
        match delivery {
            Delivery::Held(held) if is_in_doubt => give_back(&held).await,
            _ if is_in_doubt => {}
            // A timeout can interrupt the commit. If that has succeeded, a nack has no effect.
            _ if job.is_complete() && !job.may_have_result() && !job.is_cancelled() => {}
            Delivery::Held(held) => self.report(&held, outcome).await,
            Delivery::Awaited(_) => self.outcomes.note_lost(Identity::of(&job), outcome, old),
            Delivery::Canceled(_) => {}
        }
    }

    async fn report(&mut self, job: &Job, outcome: Outcome) {
        self.outcomes.note_sent(job, &outcome);
        if let Err(
            Failure::Retry(reason) | Failure::Reject(reason) | Failure::Undecodable(reason),
        ) = &outcome
        {
            let (queue, attempt, reason) = (job.queue(), job.attempt(), reason.text.as_str());
            let id = job.handle().map(|it| tracing::field::display(it.id));
            tracing::warn!(queue, id, attempt, reason, "a job failed");
        }
        let Status { can_keep, supports_details, .. } = self.client.current_status();
        // If the connection has ended, the broker redelivers the message, so errors are ignored.
        match outcome {
            Ok(()) => {
                let _ = job.ack().await;
            }
            Err(Failure::Snooze(time)) => {
                let _ = job.snooze(milliseconds(time)).await;
            }
            Err(Failure::Trouble(reason)) => {
                tracing::warn!(queue = job.queue(), reason, "a job was postponed");
                let _ = job.snooze(milliseconds(TROUBLE_DELAY)).await;
            }
            Err(Failure::Reject(reason)) => job.reject_because(&reason.encode(supports_details)),
            Err(Failure::Undecodable(reason)) if can_keep => {
                job.dead_letter(&reason.encode(supports_details));
            }
            Err(Failure::Retry(reason) | Failure::Undecodable(reason)) => {
                let delay = jittered(backoff(&self.settings, job.attempt()));
                job.nack_because(&reason.encode(supports_details), delay);
            }
        }
    }

    /// Extends all leases in the background.
    fn renew(&mut self) {
        let lease = self.settings.lease;
        let jobs = self.running.values().filter_map(|it| it.held().or(it.revoked.as_ref()));
        let handles: Vec<_> = jobs.chain(&self.waiting).filter_map(|job| job.handle()).collect();
        if !handles.is_empty() {
            let (client, is_syncing) = (self.client.clone(), !self.sync.is_empty());
            self.renewals.spawn(async move {
                // Without a response for a whole lease, the leases cannot be relied on. The
                // response can wait for the broker's disk, but a pong overtakes it.
                let extended = timeout(lease, extend(&client, &handles, lease));
                let pong = async { is_syncing && timeout(lease, client.ping()).await.is_ok() };
                let (lost, is_alive) = tokio::join!(extended, pong);
                lost.unwrap_or(if is_alive { Vec::new() } else { handles })
            });
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.running.values_mut().for_each(Running::cancel);
    }
}

/// Runs a handler with its timeout, in the trace context of its message.
async fn run<A>(handler: impl Handler<A>, job: Job, time_max: Duration) -> Result<(), JobError> {
    let outputs =
        Arc::new(Outputs::new(job.origin.queue.clone(), job.origin.client.shared_options()));
    let work = pin!(Arc::clone(&outputs).scope(async {
        match handler.handle(job.clone()).await {
            Ok(()) => outputs.confirmed().await.map_err(JobError::from),
            Err(JobError(Failure::Retry(reason))) if outputs.was_interrupted() => {
                Err(JobError(Failure::Trouble(reason.text)))
            }
            // A rejected job does not run again either, so its messages come first.
            Err(rejection @ JobError(Failure::Reject(_))) => {
                match outputs.confirmed().await.map_err(JobError::from) {
                    Err(trouble @ JobError(Failure::Trouble(_))) => Err(trouble),
                    _ => Err(rejection),
                }
            }
            failed => failed,
        }
    }));
    let handled = timeout(time_max, work);
    let handled = match TraceContext::of(&job) {
        Some(context) => context.scope(handled).await,
        None => handled.await,
    };
    handled.unwrap_or_else(|_| {
        job.cancel();
        let error = timed_out(time_max);
        Err(if outputs.is_stalled() {
            JobError(Failure::Trouble(error.to_string()))
        } else {
            error
        })
    })
}

fn timed_out(time_max: Duration) -> JobError {
    let text = format!("the handler timed out after {time_max:?}");
    JobError(Failure::Retry(Reason::without_stack(text)))
}

/// Extends leases, and returns those that no longer exist.
async fn extend(client: &Client, handles: &[Handle], lease: Duration) -> Vec<Handle> {
    let verdict = Verdict::Extend { milliseconds: Some(milliseconds(lease)) };
    let mut lost = Vec::new();
    let mut parts = vec![handles];
    // The response only counts the failures, so a part with some of them is split.
    while let Some(part) = parts.pop() {
        // A lost connection is reported separately.
        let Ok(settled) = client.settle(verdict, part).await else { break };
        if settled.count == 0 {
            lost.extend_from_slice(part);
        } else if !settled.refused.is_empty() {
            let (first, second) = part.split_at(part.len() / 2);
            parts.extend([first, second]);
        }
    }
    lost
}

/// Requeues a message. After its subscription has ended, that is not a failed attempt.
async fn give_back(job: &Job) {
    // If the connection has ended, the broker has already requeued it.
    let _ = job.nack().await;
}

fn panicked(error: JoinError) -> JobError {
    let panic = error.try_into_panic().ok();
    let text = panic.as_ref().and_then(|panic| {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        formatted.or_else(|| panic.downcast_ref::<&str>().copied())
    });
    format!("the handler panicked: {}", text.unwrap_or("no message")).into()
}

fn backoff(settings: &Settings, attempt: u16) -> Duration {
    let factor = 2_u32.saturating_pow(u32::from(attempt.saturating_sub(1)));
    settings.backoff_min.saturating_mul(factor).min(settings.backoff_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retry_delay_doubles_up_to_five_minutes() {
        let seconds = [1, 2, 3, 9, 10, u16::MAX].map(|it| backoff(&Settings::default(), it));
        assert_eq!(seconds, [1, 2, 4, 256, 300, 300].map(Duration::from_secs));
    }
}
