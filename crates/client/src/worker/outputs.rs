//! Keeps a job from being acked before the broker has its messages, and from failing an attempt
//! because the broker cannot take them.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::{PublishError, ReplyError, RequestError};
use crate::new_message::NewMessage;
use crate::options::Options;
use crate::publisher::{Account, Unconfirmed};

/// The delay of a job that the broker has kept from finishing.
pub(super) const TROUBLE_DELAY: Duration = Duration::from_secs(5);
/// A handler that has waited this long for a confirm is not to blame for its timeout.
const STALLED_AFTER: Duration = Duration::from_millis(500);

tokio::task_local! {
    static CURRENT: Arc<Outputs>;
}

/// The unconfirmed messages of one handler.
#[derive(Debug)]
pub(crate) struct Outputs {
    /// The queue of the job.
    queue: Option<Arc<str>>,
    /// The options of the worker's client.
    worker: Arc<Options>,
    state: Mutex<State>,
    idle: Notify,
}

#[derive(Debug, Default)]
struct State {
    pending: usize,
    /// The start of the wait for the next confirm.
    since: Option<Instant>,
    /// The failures that a publisher has yet to return to the handler.
    unreported: VecDeque<(Arc<Account>, Unconfirmed)>,
    /// The first error that the handler has not seen, or a later one that is temporary.
    failure: Option<PublishError>,
    has_waited: bool,
    was_interrupted: bool,
}

impl Outputs {
    pub(super) fn new(queue: Option<Arc<str>>, worker: Arc<Options>) -> Self {
        Self { queue, worker, state: Mutex::default(), idle: Notify::new() }
    }

    /// Records that an alarm delays the result or reply for which this task's handler waits.
    pub(crate) fn note_alarm_wait() {
        if let Some(outputs) = Self::current() {
            outputs.note_rejection(true, false);
        }
    }

    /// Records that an alarm or an outage has failed a call of this task's handler.
    pub(crate) fn note_trouble() {
        if let Some(outputs) = Self::current() {
            outputs.note_rejection(true, true);
        }
    }

    pub(crate) fn fail(&self, error: PublishError) {
        let failure = &mut self.lock().failure;
        if failure.is_none() || is_trouble(&error) {
            *failure = Some(error);
        }
    }

    /// Returns those of the handler that runs in this task.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    pub(super) async fn scope<F: Future>(self: Arc<Self>, future: F) -> F::Output {
        CURRENT.scope(self, future).await
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the next failure among the handler's messages of one publisher.
    pub(crate) fn take_failure_of(&self, account: &Arc<Account>) -> Result<(), Unconfirmed> {
        let all = &mut self.lock().unreported;
        let at = all.iter().position(|it| Arc::ptr_eq(&it.0, account));
        at.and_then(|at| all.remove(at)).map_or(Ok(()), |it| Err(it.1))
    }

    /// Records a rejected commit. It is stale if it acks a delivery of a lost connection.
    pub(crate) fn note_rejection(&self, waits: bool, is_stale: bool) {
        let mut state = self.lock();
        state.has_waited |= waits;
        state.was_interrupted = is_stale;
    }

    /// Returns true if a lost connection has failed the handler's commit, or an alarm its wait.
    pub(super) fn was_interrupted(&self) -> bool {
        self.lock().was_interrupted
    }

    pub(super) fn is_stalled(&self) -> bool {
        let state = self.lock();
        state.has_waited
            || (state.pending > 0 && state.since.is_some_and(|it| it.elapsed() >= STALLED_AFTER))
    }

    /// Waits until every message has its outcome.
    pub(crate) async fn confirmed(&self) -> Result<(), PublishError> {
        loop {
            let idle = self.idle.notified();
            if self.lock().pending == 0 {
                let state = self.lock();
                let unreported = state.unreported.iter().map(|it| &it.1.error);
                let all = state.failure.iter().chain(unreported);
                // A temporary error comes first, because the job has to run again for its message.
                return all.min_by_key(|it| !is_trouble(*it)).cloned().map_or(Ok(()), Err);
            }
            idle.await;
        }
    }
}

/// A handler's message, which counts as unconfirmed until this is dropped.
#[derive(Debug)]
pub(crate) struct Output(Arc<Outputs>);

impl Output {
    /// Marks the message as the output of the job. Returns `None` outside a handler.
    pub(crate) fn begin(sender: &Options, message: &mut NewMessage) -> Option<Self> {
        let outputs = Outputs::current()?;
        // Elsewhere, the same name belongs to an unrelated queue.
        if sender.shares_queues_with(&outputs.worker) {
            message.job_queue.clone_from(&outputs.queue);
        }
        let mut state = outputs.lock();
        state.pending += 1;
        if state.pending == 1 {
            state.since = Some(Instant::now());
        }
        drop(state);
        Some(Self(outputs))
    }

    pub(crate) fn fail(&self, error: PublishError) {
        self.0.fail(error);
    }

    /// Fails the job, unless its handler takes the failure from the publisher.
    pub(crate) fn report(&self, account: &Arc<Account>, failure: Unconfirmed) {
        self.0.lock().unreported.push_back((Arc::clone(account), failure));
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.pending -= 1;
        state.since = Some(Instant::now());
        if state.pending == 0 {
            self.0.idle.notify_waiters();
        }
    }
}

/// Returns true for a temporary error of the broker, which is not the fault of the job.
pub(crate) fn is_trouble(error: &(dyn Error + 'static)) -> bool {
    if let Some(Unconfirmed { error, .. }) = error.downcast_ref() {
        return is_trouble(error);
    }
    if let Some(ReplyError::Unsent(error)) = error.downcast_ref() {
        return is_trouble(error);
    }
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(PublishError::Refused(it)), _) | (_, Some(RequestError::Refused(it))) => {
            it.is_trouble()
        }
        (Some(PublishError::Unknown | PublishError::TimedOut { .. }), _)
        | (_, Some(RequestError::Unknown | RequestError::TimedOut)) => true,
        _ => false,
    }
}
