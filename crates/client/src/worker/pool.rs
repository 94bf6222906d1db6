//! The messages that a worker holds: it starts their handlers, extends their leases and reports
//! their outcomes to the broker.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use courant_wire::Handle;
use courant_wire::binary::Verdict;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};

use super::Settings;
use super::handler::{Failure, Handler, Job, JobError};
use crate::client::{Client, Status};
use crate::connection::dial::jittered;
use crate::limits::{SHUTDOWN_STEP_WITHIN, milliseconds};
use crate::message::Message;
use crate::trace::TraceContext;

/// Something that the pool must react to.
pub(super) enum Event {
    Finished(Result<(Id, Result<(), JobError>), JoinError>),
    RenewalDue,
    LeasesLost(Vec<Handle>),
    ConnectionChanged,
}

/// The unacked messages of a worker. Dropping the pool cancels its handlers.
pub(super) struct Pool {
    client: Client,
    settings: Settings,
    status: watch::Receiver<Status>,
    waiting: VecDeque<Job>,
    running: HashMap<Id, Running>,
    /// This includes canceled handlers that have not stopped yet, which still occupy a slot.
    handlers: JoinSet<Result<(), JobError>>,
    renewals: JoinSet<Vec<Handle>>,
    renewal_timer: Interval,
}

struct Running {
    job: Job,
    task: AbortHandle,
    since: Instant,
}

impl Running {
    fn cancel(&self) {
        self.job.cancel();
        self.task.abort();
    }
}

impl Pool {
    pub(super) fn new(client: Client, settings: Settings) -> Self {
        let period = settings.lease / 3;
        let mut renewal_timer = interval_at(Instant::now() + period, period);
        renewal_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            status: client.status(),
            client,
            settings,
            waiting: VecDeque::new(),
            running: HashMap::new(),
            handlers: JoinSet::new(),
            renewals: JoinSet::new(),
            renewal_timer,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn add(&mut self, message: Message) {
        self.waiting.push_back(Job::new(message));
    }

    /// Starts handlers for the waiting messages, up to the concurrency limit.
    pub(super) fn start_waiting<A: 'static>(&mut self, handler: &impl Handler<A>) {
        while self.handlers.len() < self.settings.concurrency
            && let Some(job) = self.waiting.pop_front()
        {
            let task =
                self.handlers.spawn(run(handler.clone(), job.clone(), self.settings.timeout));
            self.running.insert(task.id(), Running { job, task, since: Instant::now() });
        }
    }

    /// Waits for the next event. This method is cancel safe.
    pub(super) async fn next_event(&mut self) -> Event {
        tokio::select! {
            biased;
            Ok(()) = self.status.changed() => Event::ConnectionChanged,
            _ = self.renewal_timer.tick() => Event::RenewalDue,
            Some(finished) = self.handlers.join_next_with_id() => Event::Finished(finished),
            Some(lost) = self.renewals.join_next() => Event::LeasesLost(lost.unwrap_or_default()),
        }
    }

    pub(super) async fn apply(&mut self, event: Event) {
        match event {
            Event::Finished(Ok((id, result))) => self.finish(id, result).await,
            Event::Finished(Err(error)) => self.finish(error.id(), Err(panicked(error))).await,
            Event::RenewalDue => self.renew(),
            Event::LeasesLost(lost) => {
                self.forget(|job| job.handle().is_some_and(|handle| lost.contains(&handle)));
            }
            Event::ConnectionChanged => {
                let epoch = self.client.epoch();
                self.forget(|job| job.delivered.epoch != epoch);
            }
        }
    }

    /// Returns the messages whose handlers have not started.
    pub(super) async fn return_waiting(&mut self) {
        for job in std::mem::take(&mut self.waiting) {
            give_back(&job).await;
        }
    }

    /// Cancels the remaining handlers, and returns their messages once they have stopped.
    pub(super) async fn return_running(&mut self) {
        self.running.values().for_each(Running::cancel);
        // A handler that blocks its thread does not stop.
        let _ = timeout(SHUTDOWN_STEP_WITHIN, self.handlers.shutdown()).await;
        for running in std::mem::take(&mut self.running).into_values() {
            give_back(&running.job).await;
        }
    }

    /// Reports the outcome of a handler, unless it was canceled.
    async fn finish(&mut self, id: Id, result: Result<(), JobError>) {
        let Some(Running { job, .. }) = self.running.remove(&id) else { return };
        // If the connection has ended, the broker redelivers the message, so errors are ignored.
        match result.map_err(|JobError(failure)| failure) {
            Ok(()) => {
                let _ = job.ack().await;
            }
            Err(Failure::Snooze(time)) => {
                let _ = job.snooze(milliseconds(time)).await;
            }
            Err(Failure::Reject(reason)) => job.reject_because(&reason),
            Err(Failure::Retry(reason)) => {
                job.nack_because(&reason, jittered(backoff(&self.settings, job.attempt())));
            }
        }
    }

    /// Extends all leases in the background. A handler that ignores its timeout loses its lease.
    fn renew(&mut self) {
        let Settings { lease, timeout: time_max, .. } = self.settings;
        let running = self.running.values().filter(|it| it.since.elapsed() < time_max);
        let jobs = running.map(|running| &running.job).chain(&self.waiting);
        let handles: Vec<_> = jobs.filter_map(|job| job.handle()).collect();
        if !handles.is_empty() {
            let client = self.client.clone();
            self.renewals.spawn(async move {
                // Without a response for a whole lease, the leases cannot be relied on.
                let lost = timeout(lease, extend(&client, &handles, lease)).await;
                lost.unwrap_or(handles)
            });
        }
    }

    /// Drops messages that the broker has taken back, and cancels their handlers.
    fn forget(&mut self, is_lost: impl Fn(&Job) -> bool) {
        self.waiting.retain(|job| !is_lost(job));
        for (_, running) in self.running.extract_if(|_, running| is_lost(&running.job)) {
            running.cancel();
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.running.values().for_each(Running::cancel);
    }
}

/// Runs a handler with its timeout, in the trace context of its message.
async fn run<A>(handler: impl Handler<A>, job: Job, time_max: Duration) -> Result<(), JobError> {
    let handled = timeout(time_max, handler.handle(job.clone()));
    let handled = match TraceContext::of(&job) {
        Some(context) => context.scope(handled).await,
        None => handled.await,
    };
    handled.unwrap_or_else(|_| {
        job.cancel();
        Err(format!("the handler timed out after {time_max:?}").into())
    })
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
