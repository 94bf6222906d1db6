//! The worker, which runs a handler for each message and acknowledges it according to the result.
//!
//! This file has the options and the life cycle. `pool` runs the handlers and keeps their leases.

mod control;
mod handler;
mod outcomes;
pub(crate) mod outputs;
mod pool;
mod reason;

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use courant_wire::MessageId;
use courant_wire::binary::Retry;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub use self::control::{JobRef, ResultError};
pub use self::handler::{
    Data, FromJob, Handler, Job, JobError, Json, MsgPack, Next, Reject, Snooze,
};
use self::pool::Pool;
use crate::client::Client;
use crate::destination::Destination;
use crate::error::{EndOfSubscription, RequestError};
use crate::limits::{LEASE_MAX, LEASE_MIN, PREFETCH_MAX, SHUTDOWN_STEP_WITHIN, milliseconds};
use crate::message::Origin;
use crate::options::setters::setters;
use crate::subscription::{Mode, Subscribe, Subscription};

/// The pause before each attempt to restore a subscription.
const RESUBSCRIBE_AFTER: Duration = Duration::from_secs(1);
/// How often the broker may reject such an attempt before the worker stops.
const REJECTIONS_MAX: u32 = 15;

/// A subscription, with the request that restores it.
type Source = (Subscribe, Subscription);

/// Something that a subscription has received.
enum Arrival {
    Job(Job),
    /// The broker has canceled a job that this subscription delivered.
    Canceled(Arc<Origin>, MessageId),
}

/// The reason that a [`Worker`] stopped before it was told to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The worker has no queue or topic to consume from.
    #[error("the worker has no source; give it at least one queue or topic")]
    NoSource,
    /// The broker did not accept a subscription.
    #[error("cannot subscribe: {0}")]
    Subscribe(RequestError),
    /// A subscription ended, for example because its queue was deleted.
    #[error("the worker stopped: {0}")]
    Ended(EndOfSubscription),
}

/// Runs a [`Handler`] for each message of a queue or topic. See [`Client::worker`].
///
/// | The handler | The message is |
/// | --- | --- |
/// | Returns `Ok` | Acked |
/// | Returns an error, panics or times out | Nacked with the error as the reason, and retried |
/// | Returns [`Reject`] | Rejected |
/// | Cannot decode the payload | Dead-lettered, by default to the queue `NAME/dead` |
/// | Returns [`Snooze`] | Redelivered later, without counting a failed attempt |
///
/// The worker extends the leases of its messages, so a handler can take as long as it needs. If a
/// lease is lost, the broker redelivers the message and the worker cancels the handler by dropping
/// its future. If the connection is lost, the handler continues for one lease. When its message is
/// redelivered in that time, it runs to the end, and the message is not handled again.
///
/// [`Client::cancel`] also drops the future. The next job of the same ordering key waits until that
/// has happened, but not for work that the handler has moved to another task or thread.
///
/// Each handler runs in its own task, and must use [`tokio::task::spawn_blocking`] for work that
/// blocks.
#[must_use = "a worker does nothing until it runs"]
#[derive(derive_more::Debug)]
pub struct Worker {
    #[debug(skip)]
    client: Client,
    sources: Vec<Destination>,
    #[debug(skip)]
    mode: Mode,
    settings: Settings,
    #[debug(skip)]
    stop: Pin<Box<dyn Future<Output = ()> + Send>>,
}

#[derive(Clone, Copy, Debug, smart_default::SmartDefault)]
struct Settings {
    #[default(1)]
    concurrency: usize,
    buffer: usize,
    #[default(Duration::from_mins(1))]
    lease: Duration,
    #[default(Duration::from_mins(30))]
    timeout: Duration,
    #[default(Duration::from_secs(25))]
    grace: Duration,
    #[default(Duration::from_secs(1))]
    backoff_min: Duration,
    #[default(Duration::from_mins(5))]
    backoff_max: Duration,
}

impl Worker {
    pub(crate) fn new(client: Client, sources: Vec<Destination>) -> Self {
        let (mode, settings) = (Mode::Session, Settings::default());
        Self { client, sources, mode, settings, stop: Box::pin(pending()) }
    }

    setters! {
        /// Consumes topics as the durable subscriber with this name, which keeps collecting
        /// messages while no worker runs. Workers with the same name share the messages.
        pub fn subscriber(name: impl Into<String>) => mode = Mode::Durable(name.into());

        /// Sets the maximum number of handlers that run at a time. The default is 1.
        pub fn concurrency(handlers: usize) => settings.concurrency = handlers.max(1);

        /// Sets the number of messages that wait for a free handler. The default is 0. The prefetch
        /// limit of each source is the concurrency plus this number.
        pub fn buffer(messages: usize) => settings.buffer = messages;

        /// Sets how long the broker waits for a worker that hangs before it redelivers its
        /// messages. The default is 60 seconds, and the range is 100 milliseconds to 12 hours.
        pub fn lease(lease: Duration) => settings.lease = lease.clamp(LEASE_MIN, LEASE_MAX);

        /// Sets how long a handler may run before it is canceled and fails. The default is 30
        /// minutes.
        pub fn timeout(timeout: Duration) => settings.timeout = timeout;

        /// Sets how long a shutdown waits for running handlers. The default is 25 seconds.
        pub fn grace(grace: Duration) => settings.grace = grace;
    }

    /// Sets the retry delay for queues without a `retry_delay` setting. It starts at `min` and
    /// doubles up to `max`, with jitter. The default is 1 second to 5 minutes.
    pub fn backoff(mut self, min: Duration, max: Duration) -> Self {
        (self.settings.backoff_min, self.settings.backoff_max) = (min, max);
        self
    }

    /// Shuts the worker down when `stop` completes. See also [`shutdown_signal`].
    ///
    /// The worker unsubscribes, returns the messages that it has not started, and waits for the
    /// running handlers. After the grace period, it cancels them and returns their messages too.
    pub fn until(mut self, stop: impl Future + Send + 'static) -> Self {
        self.stop = Box::pin(async move {
            stop.await;
        });
        self
    }

    /// Runs the worker until it has shut down. It keeps running while the client reconnects, and
    /// waits 15 seconds for a permission that it has lost or a queue that is missing afterward.
    ///
    /// If you drop this future, the handlers are canceled, and their messages are redelivered when
    /// their leases expire or the client closes.
    pub async fn run<A: 'static>(self, handler: impl Handler<A>) -> Result<(), WorkerError> {
        let Self { client, sources, mode, settings, mut stop } = self;
        let mut subscriptions = tokio::select! {
            subscribed = subscribe(&client, &sources, &mode, settings) => subscribed?,
            () = &mut stop => return Ok(()),
        };
        let mut pool = Pool::new(client.clone(), settings);
        let mut restoring = JoinSet::new();
        let result = loop {
            pool.start_waiting(&handler);
            tokio::select! {
                biased;
                () = &mut stop => break Ok(()),
                event = pool.next_event() => pool.apply(event).await,
                (index, arrival) = next_arrival(&mut subscriptions) => match arrival {
                    Ok(Arrival::Job(job)) => pool.add(job).await,
                    Ok(Arrival::Canceled(origin, id)) => pool.cancel(&origin, id).await,
                    Err(end) if may_pass(&end) => {
                        let (request, _) = subscriptions.swap_remove(index);
                        pool.await_redeliveries(request.queue().as_deref());
                        restoring.spawn(restore(client.clone(), request, end));
                    }
                    Err(end) => break Err(WorkerError::Ended(end)),
                },
                Some(Ok(restored)) = restoring.join_next() => match restored {
                    Ok(source) => {
                        subscriptions.push(source);
                        pool.report_survival();
                    }
                    Err(end) => break Err(WorkerError::Ended(end)),
                },
            }
        };
        drop(restoring);
        shut_down(&client, subscriptions, pool, settings.grace).await;
        result
    }
}

/// Returns true if a reload or a deploy may soon bring back the user, permission or queue.
fn may_pass(end: &EndOfSubscription) -> bool {
    match end {
        EndOfSubscription::Cancelled(reason) => reason == "not_allowed",
        EndOfSubscription::Refused(_) => true,
        EndOfSubscription::Closed => false,
    }
}

/// Subscribes again. If the broker keeps rejecting that, this returns the original cause.
async fn restore(
    client: Client,
    request: Subscribe,
    end: EndOfSubscription,
) -> Result<Source, EndOfSubscription> {
    let mut rejections = 0;
    while rejections < REJECTIONS_MAX {
        sleep(RESUBSCRIBE_AFTER).await;
        let _ = client.status().wait_for(|it| it.is_connected || it.is_closed).await;
        match client.subscribe(request.clone()).await {
            Ok(subscription) => return Ok((request, subscription)),
            Err(RequestError::Refused(it)) => rejections += u32::from(it.retry != Retry::Later),
            Err(_) => break,
        }
    }
    Err(end)
}

async fn subscribe(
    client: &Client,
    sources: &[Destination],
    mode: &Mode,
    settings: Settings,
) -> Result<Vec<Source>, WorkerError> {
    if sources.is_empty() {
        return Err(WorkerError::NoSource);
    }
    let prefetch = u32::try_from(settings.concurrency.saturating_add(settings.buffer));
    let mut subscriptions = Vec::new();
    for source in sources {
        let mode = if source.is_queue() { Mode::Session } else { mode.clone() };
        let subscribe = Subscribe::new(source.clone())
            .mode(mode)
            .for_worker()
            .credit(prefetch.unwrap_or(PREFETCH_MAX).min(PREFETCH_MAX))
            .visibility_ms(milliseconds(settings.lease));
        let subscribed = client.subscribe(subscribe.clone()).await;
        subscriptions.push((subscribe, subscribed.map_err(WorkerError::Subscribe)?));
    }
    Ok(subscriptions)
}

/// Waits for any subscription. Their prefetch limits keep one from starving another.
async fn next_arrival(sources: &mut [Source]) -> (usize, Result<Arrival, EndOfSubscription>) {
    poll_fn(|context| {
        for (index, (_, subscription)) in sources.iter_mut().enumerate() {
            if let Poll::Ready(message) = subscription.poll_message(context) {
                return Poll::Ready((index, message.map(|it| Arrival::Job(Job::new(it)))));
            }
            if let Some((origin, id)) = subscription.take_canceled() {
                return Poll::Ready((index, Ok(Arrival::Canceled(origin, id))));
            }
        }
        Poll::Pending
    })
    .await
}

async fn shut_down(
    client: &Client,
    mut subscriptions: Vec<Source>,
    mut pool: Pool,
    grace: Duration,
) {
    let mut grace = pin!(sleep(grace));
    // A subscription also ends with its connection, so an error or a timeout changes nothing.
    if client.current_status().is_connected {
        let unsubscribe = async {
            for (_, subscription) in &mut subscriptions {
                let _ = subscription.end().await;
            }
        };
        let _ = timeout(SHUTDOWN_STEP_WITHIN, unsubscribe).await;
    }
    drop(subscriptions);
    pool.return_waiting().await;
    while !pool.is_idle() {
        tokio::select! {
            biased;
            event = pool.next_event() => pool.apply(event).await,
            () = &mut grace => break,
        }
    }
    pool.return_running().await;
    // The process may exit next, so wait until the broker has received the acks.
    if client.current_status().is_connected {
        let _ = timeout(SHUTDOWN_STEP_WITHIN, client.ping()).await;
    }
}

/// Returns a future for [`Worker::until`] that completes on SIGTERM or Ctrl-C.
///
/// From this call on, those signals no longer end the process. This function must be called within
/// a Tokio runtime.
#[cfg(unix)]
pub fn shutdown_signal() -> std::io::Result<impl Future<Output = ()> + Send + 'static> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Returns a future for [`Worker::until`] that completes on Ctrl-C.
#[cfg(windows)]
pub fn shutdown_signal() -> std::io::Result<impl Future<Output = ()> + Send + 'static> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;
    Ok(async move {
        interrupt.recv().await;
    })
}
