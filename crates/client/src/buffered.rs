//! A publisher that queues messages in memory and sends them in the background.
//!
//! One task takes messages from the queue and passes them to a connection, but only while that
//! connection can send. During an outage, the messages therefore stay in the queue, where
//! [`WhenFull`] applies. One more task per connection collects the confirms.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::client::{Client, Status};
use crate::connection::ticket::Ticket;
use crate::destination::Destination;
use crate::error::{ConnectError, PublishError};
use crate::limits::{BUFFER_IN_FLIGHT_MAX, RATE_SLACK};
use crate::new_message::NewMessage;
use crate::options::Options;
use crate::options::setters::setters;
use crate::publisher::Sent;
use crate::trace;
use crate::worker::outputs::{Output, Outputs, is_trouble};

/// What a [`BufferedPublisher`] does with a new message when its queue is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenFull {
    /// Wait until there is space.
    #[default]
    Block,
    /// Drop the new message and count it.
    DropNew,
    /// Drop the oldest message that has not been sent yet, and count it.
    DropOld,
    /// Return [`EnqueueError::Full`].
    Fail,
}

/// The reason that a [`BufferedPublisher`] did not accept a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnqueueError {
    /// The queue is full, and the mode is [`WhenFull::Fail`].
    #[error("the publisher's queue is full; try again later, or raise its queue size")]
    Full,
    /// The message is invalid.
    #[error(transparent)]
    Invalid(#[from] PublishError),
}

/// A message that a [`BufferedPublisher`] accepted and could not publish.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failed {
    /// The destination of the message.
    pub to: Destination,
    /// The message.
    pub message: NewMessage,
    /// The cause. It is [`PublishError::Unknown`] if the message has used up its retries.
    pub error: PublishError,
}

/// The counters of a [`BufferedPublisher`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BufferStats {
    /// The messages that are queued or waiting for their confirm.
    pub pending: usize,
    /// The messages that the broker has confirmed.
    pub confirmed: u64,
    /// The messages that were dropped because the queue was full.
    pub dropped: u64,
    /// The messages that were passed to [`BufferOptions::on_error`].
    pub failed: u64,
}

/// The options of a [`BufferedPublisher`].
#[derive(Clone, derive_more::Debug, smart_default::SmartDefault)]
pub struct BufferOptions {
    #[default(1000)]
    pub(crate) queue_size: usize,
    #[default(WhenFull::Block)]
    pub(crate) when_full: WhenFull,
    rate: u32,
    #[default(3)]
    max_retries: u32,
    #[default(1)]
    connections: usize,
    #[debug(skip)]
    on_error: Option<Arc<dyn Fn(Failed) + Send + Sync>>,
}

fn log_failure(Failed { to, error, .. }: Failed) {
    tracing::error!(%to, %error, "a buffered message was not published");
}

impl BufferOptions {
    /// Returns the default options.
    pub fn new() -> Self {
        Self::default()
    }

    setters! {
        /// Sets the maximum number of unconfirmed messages, sent or not. The default is 1,000.
        pub fn queue_size(messages: usize) => queue_size = messages.max(1);

        /// Sets what happens when the queue is full. The default is [`WhenFull::Block`].
        pub fn when_full(when_full: WhenFull) => when_full = when_full;

        /// Limits the number of messages that are sent per second. The default, 0, means no limit.
        pub fn rate(per_second: u32) => rate = per_second;

        /// Sets how often a message is resent after its connection was lost. The default is 3. Time
        /// spent without a connection does not use up retries.
        pub fn max_retries(retries: u32) => max_retries = retries;

        /// Sets the number of connections, including the client's own. The default is 1. With more,
        /// only messages with the same ordering key stay in order.
        pub fn connections(connections: usize) => connections = connections.max(1);

        /// Sets the function that receives each message that could not be published. It runs in a
        /// background task and must not block. The default logs an error with `tracing`.
        pub fn on_error(on_error: impl Fn(Failed) + Send + Sync + 'static)
            => on_error = Some(Arc::new(on_error));
    }

    fn in_flight_max(&self) -> usize {
        // A sent message cannot be dropped, so part of the queue must remain unsent.
        let is_halved = self.when_full == WhenFull::DropOld;
        self.queue_size.div_ceil(if is_halved { 2 } else { 1 }).min(BUFFER_IN_FLIGHT_MAX)
    }
}

/// A publisher that returns without waiting for the broker. See [`Client::buffered_publisher`].
///
/// If it is dropped, the queued messages are still sent for as long as the runtime runs. Call
/// [`BufferedPublisher::close`] or [`Client::close`] to wait for them.
#[derive(Debug)]
pub struct BufferedPublisher {
    options: BufferOptions,
    state: watch::Sender<State>,
    /// The connections other than the client's own.
    pool: Vec<Client>,
    client_options: Arc<Options>,
    client_status: watch::Receiver<Status>,
}

#[derive(Debug, Default)]
struct State {
    unsent: VecDeque<Entry>,
    stats: BufferStats,
    is_closed: bool,
}

/// The queues of a client's buffered publishers, which it flushes when it closes.
#[derive(Debug, Default)]
pub(crate) struct Buffers(Mutex<Vec<watch::Receiver<State>>>);

impl Buffers {
    fn add(&self, state: &watch::Sender<State>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The channel closes when a publisher has been dropped and has sent everything.
        all.retain(|it| it.has_changed().is_ok());
        all.push(state.subscribe());
    }

    pub(crate) async fn flush(&self) {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for mut state in all {
            // Messages that are published meanwhile must not delay the close.
            let done = |it: &BufferStats| it.confirmed + it.failed;
            let stats = state.borrow().stats;
            let target = done(&stats) + stats.pending as u64;
            let _ = state.wait_for(|it| it.stats.pending == 0 || done(&it.stats) >= target).await;
        }
    }
}

#[derive(Debug)]
struct Entry {
    to: Destination,
    message: NewMessage,
    output: Option<Output>,
}

/// A connection, and the channel to the task that collects its confirms.
struct Lane {
    client: Client,
    confirms: mpsc::Sender<(Entry, Result<Sent, PublishError>)>,
}

impl BufferedPublisher {
    pub(crate) async fn start(
        client: &Client,
        options: BufferOptions,
    ) -> Result<Self, ConnectError> {
        let mut pool = Vec::new();
        for _ in 1..options.connections {
            pool.push(Client::connect(client.options().clone()).await?);
        }
        let state = watch::Sender::new(State::default());
        client.buffers().add(&state);
        let lane = |client: &Client| {
            let (confirms, receiver) = mpsc::channel(options.in_flight_max());
            tokio::spawn(collect(receiver, state.clone(), options.clone()));
            Lane { client: client.clone(), confirms }
        };
        let lanes = std::iter::once(client).chain(&pool).map(lane).collect();
        tokio::spawn(pump(lanes, state.clone(), options.clone()));
        Ok(Self {
            options,
            state,
            pool,
            client_options: client.shared_options(),
            client_status: client.status(),
        })
    }

    /// Queues a message. This waits only if the queue is full and the mode is [`WhenFull::Block`].
    pub async fn publish(
        &self,
        to: &Destination,
        message: impl Into<NewMessage>,
    ) -> Result<(), EnqueueError> {
        let mut message = message.into();
        trace::propagate(&mut message);
        message.check()?;
        let BufferOptions { queue_size, when_full, .. } = self.options;
        let is_lossy = matches!(when_full, WhenFull::DropNew | WhenFull::DropOld);
        let output =
            if is_lossy { None } else { Output::begin(&self.client_options, &mut message) };
        let mut entry = Some(Entry { to: to.clone(), message, output });
        loop {
            self.state.send_if_modified(|state| {
                if state.stats.pending < queue_size {
                    state.stats.pending += 1;
                    state.unsent.extend(entry.take());
                    return true;
                }
                if is_lossy {
                    let new = entry.take();
                    if when_full == WhenFull::DropOld && state.unsent.pop_front().is_some() {
                        state.unsent.extend(new);
                    }
                    state.stats.dropped += 1;
                }
                false
            });
            if entry.is_none() {
                return Ok(());
            }
            if when_full == WhenFull::Fail {
                let status = *self.client_status.borrow();
                if status.is_blocked || !status.is_connected {
                    Outputs::note_trouble();
                }
                return Err(EnqueueError::Full);
            }
            until(&self.state, |state| state.stats.pending < queue_size).await;
        }
    }

    /// Waits until no message is pending, and returns the counters. This waits for as long as the
    /// broker is unavailable, so wrap it in a timeout if you need one.
    pub async fn flush(&self) -> BufferStats {
        until(&self.state, |state| state.stats.pending == 0).await;
        self.stats()
    }

    /// Returns the counters.
    pub fn stats(&self) -> BufferStats {
        self.state.borrow().stats
    }

    /// Flushes, and then closes the publisher's additional connections. The client stays open.
    pub async fn close(mut self) -> BufferStats {
        let stats = self.flush().await;
        for client in std::mem::take(&mut self.pool) {
            client.close().await;
        }
        stats
    }
}

impl Drop for BufferedPublisher {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.is_closed = true);
    }
}

async fn until(state: &watch::Sender<State>, condition: impl FnMut(&State) -> bool) {
    // This cannot fail while the sender exists.
    let _ = state.subscribe().wait_for(condition).await;
}

/// Passes the queued messages to the connections.
async fn pump(lanes: Vec<Lane>, state: watch::Sender<State>, options: BufferOptions) {
    let in_flight_max = options.in_flight_max();
    let interval = Duration::from_secs(1).checked_div(options.rate);
    let (hasher, mut due) = (RandomState::new(), Instant::now());
    let lane_of = |entry: &Entry, turn: u64| {
        let hash = entry.message.ordering_key_value().map_or(turn, |key| hasher.hash_one(key));
        lanes.get(usize::try_from(hash % lanes.len() as u64).ok()?)
    };
    for turn in 0..u64::MAX {
        until(&state, |state| match state.unsent.len() {
            0 => state.is_closed,
            unsent => state.stats.pending - unsent < in_flight_max,
        })
        .await;
        let next = state.borrow().unsent.front().and_then(|entry| lane_of(entry, turn));
        let Some(next) = next else { return };
        next.client.until_writable().await;
        if let Some(interval) = interval {
            let now = Instant::now();
            // Timers fire late, so the schedule may catch up a little, but never with a burst.
            due = due.max(now.checked_sub(RATE_SLACK).unwrap_or(now));
            if due > now {
                sleep_until(due).await;
            }
            due += interval;
        }
        // The first message may have been dropped in the meantime, so its lane is chosen again.
        let mut entry = None;
        state.send_if_modified(|state| {
            entry = state.unsent.pop_front();
            false
        });
        let Some(entry) = entry else { continue };
        let lane = lane_of(&entry, turn).unwrap_or(next);
        let ticket = Arc::new(Ticket::new(options.max_retries));
        let sent = lane.client.send_with(&entry.to, &entry.message, Some(ticket)).await;
        if lane.confirms.send((entry, sent)).await.is_err() {
            return;
        }
    }
}

/// Waits for the confirms of one connection, which arrive in order.
async fn collect(
    mut confirms: mpsc::Receiver<(Entry, Result<Sent, PublishError>)>,
    state: watch::Sender<State>,
    options: BufferOptions,
) {
    while let Some((Entry { to, mut message, output }, sent)) = confirms.recv().await {
        let error = match sent {
            Ok(sent) => sent.await.err(),
            Err(error) => Some(error),
        };
        let has_failed = error.is_some();
        if let Some(error) = error {
            if let Some(output) = &output
                && (options.on_error.is_none() || is_trouble(&error))
            {
                output.fail(error.clone());
            }
            message.job_queue = None;
            let on_error = options.on_error.as_deref().unwrap_or(&log_failure);
            let report = || on_error(Failed { to, message, error });
            // A panic in the application's function must not leave `flush` waiting forever.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(report));
        }
        state.send_modify(|state| {
            state.stats.pending -= 1;
            state.stats.failed += u64::from(has_failed);
            state.stats.confirmed += u64::from(!has_failed);
        });
    }
}
