//! Publishing with a window that limits unconfirmed messages and applies backpressure.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use courant_wire::MessageId;
use courant_wire::text::Confirm as Level;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::client::Client;
use crate::connection::batch::{PublishMode, Recipient, Waiter, wire_bytes};
use crate::connection::ticket::Ticket;
use crate::destination::Destination;
use crate::error::PublishError;
use crate::new_message::NewMessage;
use crate::options::WindowSize;
use crate::trace;
use crate::worker::outputs::{Output, Outputs};

/// The broker's confirmation that it accepted a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirm {
    /// The message ID, or `None` if the broker did not assign one.
    pub id: Option<MessageId>,
    /// The durability level that the message reached.
    pub level: Level,
    /// The number of queues that received the message.
    pub queues: u32,
}

/// A [`Confirm`] with more detail. See [`Client::publish_with_receipt`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The message ID. For a duplicate, this is the ID of the earlier message.
    pub id: Option<MessageId>,
    /// The durability level that the message reached.
    pub level: Level,
    /// The number of queues that received the message.
    pub queues: u32,
    /// An earlier message had the same deduplication key, so nothing was published.
    pub is_duplicate: bool,
}

impl From<Receipt> for Confirm {
    fn from(Receipt { id, level, queues, .. }: Receipt) -> Self {
        Self { id, level, queues }
    }
}

/// The options of a publisher. They are the defaults for messages that do not set their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, smart_default::SmartDefault)]
pub struct PublisherOptions {
    /// The limits on unconfirmed messages.
    pub window: WindowSize,
    /// The durability level at which the broker confirms a message.
    #[default(Level::Committed)]
    pub level: Level,
    /// Marks messages as transient, so they are not guaranteed to survive a broker restart.
    pub is_transient: bool,
    /// Makes unroutable messages fail with [`PublishError::Returned`].
    pub is_mandatory: bool,
    /// Whether to resend unconfirmed messages after a disconnect, which can cause duplicates. If
    /// false, those messages fail with [`PublishError::Unknown`].
    #[default(true)]
    pub is_sent_again: bool,
}

impl PublisherOptions {
    /// Combines these options with the message's overrides.
    #[inline]
    fn mode(&self, message: &NewMessage) -> PublishMode {
        PublishMode {
            level: message.level.unwrap_or(self.level),
            is_transient: self.is_transient || message.is_transient,
            is_mandatory: self.is_mandatory || message.is_mandatory,
            has_properties: !message.properties.is_empty(),
            is_sent_again: self.is_sent_again,
            is_urgent: message.is_urgent,
        }
    }
}

/// A message that was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("message {number} was not confirmed: {error}")]
pub struct Unconfirmed {
    /// The number that [`Publisher::send`] assigned to the message.
    pub number: u64,
    /// The cause of the failure.
    pub error: PublishError,
}

/// The results of a publisher's messages, updated by the connection task.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// The number and total size of the messages that have a result.
    messages: AtomicU64,
    bytes: AtomicU64,
    has_failures: AtomicBool,
    /// Unreported failures. There is at most one window of them, because `send` reports them first.
    failures: Mutex<VecDeque<Unconfirmed>>,
    /// The unconfirmed messages of handlers, by number. Only its job receives such a failure.
    outputs: Mutex<BTreeMap<u64, Output>>,
    news: Notify,
}

impl Account {
    fn outputs(&self) -> MutexGuard<'_, BTreeMap<u64, Output>> {
        self.outputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a failure. Call this before freeing the message's window capacity.
    pub(crate) fn fail(self: &Arc<Self>, number: u64, error: PublishError) {
        if let Some(output) = self.outputs().remove(&number) {
            output.report(self, Unconfirmed { number, error });
            return;
        }
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.push_back(Unconfirmed { number, error });
        self.has_failures.store(true, Ordering::Release);
    }

    /// Frees the window capacity of messages that have a result.
    pub(crate) fn free(&self, numbers: Range<u64>, bytes: u64) {
        let mut outputs = self.outputs();
        while let Some(number) = outputs.range(numbers.clone()).next().map(|it| *it.0) {
            outputs.remove(&number);
        }
        self.bytes.fetch_add(bytes, Ordering::Release);
        self.messages.fetch_add(numbers.end - numbers.start, Ordering::Release);
        self.news.notify_one();
    }

    #[inline]
    fn take_failure(self: &Arc<Self>) -> Result<(), Unconfirmed> {
        if let Some(job) = Outputs::current() {
            job.take_failure_of(self)?;
        }
        if !self.has_failures.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let failure = failures.pop_front();
        self.has_failures.store(!failures.is_empty(), Ordering::Release);
        failure.map_or(Ok(()), Err)
    }
}

/// Publishes messages to one destination in order, with its own window. See [`Client::publisher`].
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    to: Destination,
    options: PublisherOptions,
    account: Arc<Account>,
    /// The number and total size of the messages queued so far.
    sent: u64,
    sent_bytes: u64,
}

impl Publisher {
    pub(crate) fn new(client: Client, to: Destination, options: PublisherOptions) -> Self {
        Self { client, to, options, account: Arc::default(), sent: 0, sent_bytes: 0 }
    }

    /// Waits for window capacity, queues the message, and returns its number, starting at 0.
    ///
    /// The message is known to be confirmed once a later [`Publisher::flush`] succeeds.
    ///
    /// # Errors
    ///
    /// Fails if the message is invalid, the client is closed, or an earlier message failed. Each
    /// earlier failure is reported once, and that of a handler's message only to its job.
    /// In all cases, this message is not queued.
    #[inline]
    pub async fn send(&mut self, message: impl Into<NewMessage>) -> Result<u64, Unconfirmed> {
        let (mut message, number) = (message.into(), self.sent);
        trace::propagate(&mut message);
        self.account.take_failure()?;
        message.check().map_err(|error| Unconfirmed { number, error })?;
        let bytes = u64::try_from(wire_bytes(&message)).unwrap_or(u64::MAX);
        if !self.has_room(bytes) {
            self.wait_for_room(bytes).await?;
        }
        if let Some(output) = Output::begin(self.client.options(), &mut message) {
            self.account.outputs().insert(number, output);
        }
        let mode = self.options.mode(&message);
        let recipient = Recipient::Publisher(&self.account, number);
        let handed_over = self.client.outbox().publish(&self.to, mode, &message, recipient);
        if handed_over.is_err() {
            self.account.outputs().remove(&number);
            return Err(Unconfirmed { number, error: PublishError::Closed });
        }
        self.sent += 1;
        self.sent_bytes += bytes;
        Ok(number)
    }

    /// Waits until the broker has responded to every message sent so far.
    ///
    /// Success means that all messages are confirmed, except those already reported as failed. Each
    /// call reports at most one failure.
    pub async fn flush(&mut self) -> Result<(), Unconfirmed> {
        while self.account.messages.load(Ordering::Acquire) < self.sent {
            self.account.news.notified().await;
        }
        self.account.take_failure()
    }

    #[inline]
    fn has_room(&self, bytes: u64) -> bool {
        let WindowSize { messages: messages_max, bytes: bytes_max } = self.options.window;
        let open = self.sent.saturating_sub(self.account.messages.load(Ordering::Acquire));
        let answered_bytes = self.account.bytes.load(Ordering::Acquire);
        let open_bytes = self.sent_bytes.saturating_sub(answered_bytes);
        open == 0 || open < u64::from(messages_max) && open_bytes + bytes <= u64::from(bytes_max)
    }

    #[cold]
    async fn wait_for_room(&self, bytes: u64) -> Result<(), Unconfirmed> {
        while !self.has_room(bytes) {
            self.account.news.notified().await;
        }
        self.account.take_failure()
    }
}

/// The window for [`Client::publish`], which all clones of a client share.
#[derive(Debug)]
pub(crate) struct Window {
    bytes: Arc<Semaphore>,
    bytes_max: u32,
    /// The minimum size charged per message, so that the byte limit also limits the message count.
    bytes_min: u32,
}

impl Window {
    pub(crate) fn new(size: WindowSize) -> Self {
        let bytes_max = size.bytes.max(size.messages).max(1);
        let permits = usize::try_from(bytes_max).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let bytes_min = bytes_max.div_ceil(size.messages.max(1));
        Self { bytes: Arc::new(Semaphore::new(permits)), bytes_max, bytes_min }
    }

    /// Waits for capacity, in FIFO order. A message larger than the window takes all of it.
    async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, PublishError> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).clamp(self.bytes_min, self.bytes_max);
        let room = Arc::clone(&self.bytes).acquire_many_owned(bytes).await;
        room.map_err(|_| PublishError::Closed)
    }
}

/// A future that resolves to the confirm of a message. Dropping it does not cancel the publish.
#[derive(Debug)]
#[must_use = "only the confirm shows that the broker has the message"]
pub struct Sent {
    receiver: oneshot::Receiver<Result<Receipt, PublishError>>,
    /// The job that fails with an error that its handler does not await.
    job: Option<Arc<Outputs>>,
}

impl Drop for Sent {
    fn drop(&mut self) {
        let Some(job) = &self.job else { return };
        self.receiver.close();
        if let Ok(Err(unseen)) = self.receiver.try_recv() {
            job.fail(unseen);
        }
    }
}

impl Sent {
    /// Makes a handler's job wait for the confirm, even if the handler drops this future.
    pub(crate) fn tracked(self, output: Option<Output>) -> Self {
        let Some(output) = output else { return self };
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            if let Err(Err(unseen)) = sender.send(self.receipt().await) {
                output.fail(unseen);
            }
        });
        Self { receiver, job: Outputs::current() }
    }

    /// Waits for the confirm, and returns it with more detail.
    pub async fn receipt(mut self) -> Result<Receipt, PublishError> {
        (&mut self.receiver).await.unwrap_or(Err(PublishError::Closed))
    }
}

impl Future for Sent {
    type Output = Result<Confirm, PublishError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let told = Pin::new(&mut self.receiver).poll(context);
        told.map(|told| told.unwrap_or(Err(PublishError::Closed)).map(Confirm::from))
    }
}

impl Client {
    /// Implements [`Client::send`]. A ticket can withdraw the message or limit its retries.
    pub(crate) async fn send_with(
        &self,
        to: &Destination,
        message: &NewMessage,
        ticket: Option<Arc<Ticket>>,
    ) -> Result<Sent, PublishError> {
        message.check()?;
        let room = self.window().room(wire_bytes(message)).await?;
        let (sender, receiver) = oneshot::channel();
        let mode = PublisherOptions::default().mode(message);
        let recipient = Recipient::Waiter(Waiter { sender, ticket, _room: room });
        self.outbox().publish(to, mode, message, recipient).map_err(|_| PublishError::Closed)?;
        Ok(Sent { receiver, job: None })
    }
}
