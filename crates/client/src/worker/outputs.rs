//! Keeps a job from being acked before the broker has its messages, and from failing an attempt
//! because the broker cannot take them.

use std::error::Error;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::error::{PublishError, ReplyError, RequestError};
use crate::publisher::{Account, Unconfirmed};

/// The delay of a job that the broker has kept from finishing.
pub(super) const TROUBLE_DELAY: Duration = Duration::from_secs(5);
/// A handler that has waited this long for a confirm is not to blame for its timeout.
const STALLED_AFTER: Duration = Duration::from_millis(500);
const POLL_MAX: Duration = Duration::from_millis(100);

tokio::task_local! {
    static CURRENT: Arc<Outputs>;
}

/// The unconfirmed messages of one handler.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    state: Mutex<State>,
    idle: Notify,
}

#[derive(Debug, Default)]
struct State {
    pending: usize,
    /// The start of the wait for the next confirm.
    since: Option<Instant>,
    /// The publishers that the handler has used, each with the numbers of its messages.
    accounts: Vec<(Arc<Account>, Range<u64>)>,
    /// The first error that the handler has not seen.
    failure: Option<PublishError>,
    has_waited: bool,
    was_interrupted: bool,
}

impl Outputs {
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

    /// Includes a message of a publisher.
    pub(crate) fn include(&self, account: &Arc<Account>, number: u64) {
        let mut state = self.lock();
        let run = state.accounts.pop_if(|it| Arc::ptr_eq(&it.0, account) && it.1.end == number);
        let (first, end) = (run.map_or(number, |it| it.1.start), number + 1);
        state.accounts.push((Arc::clone(account), first..end));
        state.since = Some(Instant::now());
    }

    /// Records a rejected commit. It is stale if it acks a delivery of a lost connection.
    pub(crate) fn note_rejection(&self, waits: bool, is_stale: bool) {
        let mut state = self.lock();
        state.has_waited |= waits;
        state.was_interrupted = is_stale;
    }

    /// Returns true if a lost connection has failed the handler's commit.
    pub(super) fn was_interrupted(&self) -> bool {
        self.lock().was_interrupted
    }

    pub(super) fn is_stalled(&self) -> bool {
        let state = self.lock();
        let is_waiting =
            state.pending > 0 || state.accounts.iter().any(|it| it.0.outcome(&it.1).is_none());
        state.has_waited
            || (is_waiting && state.since.is_some_and(|it| it.elapsed() >= STALLED_AFTER))
    }

    /// Waits until every message has its outcome.
    pub(crate) async fn confirmed(&self) -> Result<(), PublishError> {
        let (accounts, mut pause) = (self.lock().accounts.clone(), Duration::from_millis(1));
        for (account, sent) in accounts {
            // An account can wake only its publisher.
            while account.outcome(&sent).transpose()?.is_none() {
                sleep(pause).await;
                pause = POLL_MAX.min(pause * 2);
            }
        }
        loop {
            let idle = self.idle.notified();
            if self.lock().pending == 0 {
                return self.lock().failure.clone().map_or(Ok(()), Err);
            }
            idle.await;
        }
    }
}

/// A handler's message, which counts as unconfirmed until this is dropped.
#[derive(Debug)]
pub(crate) struct Output(Arc<Outputs>);

impl Output {
    /// Returns `None` outside a handler.
    pub(crate) fn begin() -> Option<Self> {
        let outputs = Outputs::current()?;
        let mut state = outputs.lock();
        state.pending += 1;
        if state.pending == 1 {
            state.since = Some(Instant::now());
        }
        drop(state);
        Some(Self(outputs))
    }

    pub(crate) fn fail(&self, error: PublishError) {
        self.0.lock().failure.get_or_insert(error);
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
