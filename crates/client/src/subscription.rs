//! Subscriptions, their options, and their buffers of unread messages.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use courant_wire::MessageId;
use courant_wire::binary::{self, Verdict};
use courant_wire::limits::NAME_BYTES_MAX;
use futures_core::Stream;

use crate::connection::outbox::Settling;
use crate::connection::task::Command;
use crate::destination::Destination;
use crate::error::{EndOfSubscription, RequestError};
use crate::limits::{CREDIT_BYTES, LIVE_BYTES_MAX, LIVE_MAX};
use crate::message::{Delivered, Message, Origin};
use crate::options::setters::setters;
use crate::requester::PendingReplies;
use crate::run::Run;

/// The destination and options of a subscription.
///
/// ```
/// use courant_client::{Destination, Mode, Subscribe};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let subscribe = Subscribe::new(Destination::topic("prices")?)
///     .mode(Mode::Durable("billing".to_owned()))
///     .credit(50);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Subscribe {
    to: Destination,
    mode: Mode,
    credit: u32,
    credit_bytes: u64,
    visibility_ms: Option<u64>,
    is_auto: bool,
    is_worker: bool,
    priority: i32,
}

/// Determines where a subscription's messages are stored until they are consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Consumes directly from a queue. For a topic or exchange, the broker creates a private queue
    /// and deletes it when the connection ends.
    Session,
    /// Consumes a topic or exchange through a durable subscriber with this name. Its queue keeps
    /// collecting messages while no consumer is connected.
    Durable(String),
    /// Receives messages directly from publishers, at most once and without acknowledgments.
    Live,
}

impl Subscribe {
    /// Creates subscription options with [`Mode::Session`] and a prefetch limit of 256 messages and
    /// 32 MiB.
    pub fn new(to: Destination) -> Self {
        let (mode, credit_bytes) = (Mode::Session, CREDIT_BYTES);
        let (visibility_ms, is_auto, is_worker, priority) = (None, false, false, 0);
        Self { to, mode, credit: 256, credit_bytes, visibility_ms, is_auto, is_worker, priority }
    }

    setters! {
        /// Sets the subscription mode.
        pub fn mode(mode: Mode) => mode = mode;

        /// Sets the prefetch limit, which is the maximum number of unacked messages, including
        /// unread ones. The minimum is 1.
        pub fn credit(messages: u32) => credit = messages.max(1);

        /// Sets the prefetch limit in payload bytes. The minimum is 1, and a message that exceeds
        /// the limit is delivered on its own.
        pub fn credit_bytes(bytes: u64) => credit_bytes = bytes.max(1);

        /// Sets the visibility timeout. A message that stays unacked for this long is redelivered,
        /// possibly to another consumer.
        pub fn visibility_ms(milliseconds: u64) => visibility_ms = Some(milliseconds);

        /// Sets the consumer priority. A subscription receives messages before those with a lower
        /// priority, until it reaches its prefetch limit. The default is 0.
        pub fn priority(priority: i32) => priority = priority;

        /// Acknowledges each message automatically as it is read.
        ///
        /// If the process crashes, messages that were read but not processed are lost. Unread
        /// messages are redelivered.
        pub fn auto_ack() => is_auto = true;

        /// Tells the broker that the messages are independent jobs.
        pub(crate) fn for_worker() => is_worker = true;
    }

    pub(crate) fn is_live(&self) -> bool {
        self.mode == Mode::Live
    }

    /// Returns the name of the queue that the subscription reads, if the client chose it.
    pub(crate) fn queue(&self) -> Option<String> {
        match &self.mode {
            Mode::Session if self.to.is_queue() => Some(self.to.name().to_owned()),
            Mode::Durable(name) => Some(format!("{}/{name}", self.to.name())),
            Mode::Session | Mode::Live => None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), RequestError> {
        match &self.mode {
            Mode::Durable(name) if name.len() > NAME_BYTES_MAX => Err(RequestError::Unsayable),
            _ => Ok(()),
        }
    }

    pub(crate) fn wire(&self, sub: u32) -> binary::Subscribe<'_> {
        let subscriber: &[u8] = match &self.mode {
            Mode::Durable(name) => name.as_bytes(),
            Mode::Session | Mode::Live => &[],
        };
        binary::Subscribe {
            sub,
            is_auto: false,
            is_live: self.is_live(),
            is_worker: self.is_worker && !self.is_live(),
            destination: self.to.wire(),
            subscriber,
            credit: (!self.is_live()).then_some(self.credit),
            credit_bytes: (!self.is_live()).then_some(self.credit_bytes),
            visibility: self.visibility_ms.filter(|_| !self.is_live()),
            priority: if self.is_live() { 0 } else { self.priority },
        }
    }

    /// Returns the limits on unread messages and bytes.
    fn waiting_max(&self) -> (usize, usize) {
        if self.is_live() {
            return (LIVE_MAX, LIVE_BYTES_MAX);
        }
        let bytes = usize::try_from(self.credit_bytes).unwrap_or(usize::MAX);
        (usize::try_from(self.credit).unwrap_or(usize::MAX), bytes)
    }
}

/// An active subscription. Dropping it unsubscribes and requeues its unread messages.
///
/// After a disconnect, the subscription is restored automatically with the same number. As a
/// [`Stream`], it yields one final error with the reason that it ended.
#[derive(Debug)]
pub struct Subscription {
    origin: Arc<Origin>,
    sub: u32,
    inbox: Arc<Inbox>,
    /// Messages taken from the inbox. `ready` holds the decoded ones, and `run` the rest.
    ready: VecDeque<Delivered>,
    run: Option<Run>,
    /// The stream has yielded its final error.
    is_over: bool,
}

impl Subscription {
    pub(crate) fn new(origin: Arc<Origin>, sub: u32, inbox: Arc<Inbox>) -> Self {
        Self { origin, sub, inbox, ready: VecDeque::new(), run: None, is_over: false }
    }

    /// Returns the number that identifies this subscription in events.
    pub fn number(&self) -> u32 {
        self.sub
    }

    /// Waits for the next message. This method is cancel safe, so dropping the future loses
    /// nothing.
    pub async fn next(&mut self) -> Result<Message, EndOfSubscription> {
        poll_fn(|context| self.poll_message(context)).await
    }

    /// Waits for at least one message, then returns all available messages, up to `max`.
    pub async fn next_many(&mut self, max: usize) -> Result<Vec<Message>, EndOfSubscription> {
        let mut messages = vec![self.next().await?];
        while messages.len() < max
            && let Some(message) = self.take()
        {
            messages.push(message);
        }
        Ok(messages)
    }

    /// Unsubscribes and waits for the broker's response.
    ///
    /// Unread messages are requeued, and no more are returned. For a queue or a durable subscriber,
    /// you can still acknowledge the messages that you have already read.
    pub async fn end(&mut self) -> Result<(), RequestError> {
        self.leave();
        let sub = self.sub;
        self.origin
            .client
            .request_of_task(|answer| Command::Unsubscribe { sub, answer: Some(answer) })
            .await
    }

    /// Stops reading, and moves buffered messages back to the inbox so that they can be requeued.
    fn leave(&mut self) {
        let mut state = self.inbox.lock();
        state.is_left = true;
        state.end.get_or_insert(EndOfSubscription::Closed);
        state.unread.extend(self.ready.drain(..));
        state.runs.extend(self.run.take());
    }

    /// Returns the next message if one is available.
    #[inline]
    fn take(&mut self) -> Option<Message> {
        loop {
            while let Some(delivered) = self.ready.pop_front() {
                // Skip messages from an earlier connection, which will be redelivered. Live
                // messages are never redelivered, so keep those.
                if delivered.epoch == self.origin.client.epoch() || self.inbox.subscribe.is_live() {
                    return Some(self.hand_out(delivered));
                }
            }
            if !self.run.as_mut().is_some_and(|run| run.next(&mut self.ready)) {
                // Release the finished run even if there is no next one.
                self.run = self.inbox.take();
                self.run.as_ref()?;
            }
        }
    }

    #[inline]
    fn hand_out(&self, mut delivered: Delivered) -> Message {
        if self.inbox.subscribe.is_auto
            && let Some(handle) = delivered.open()
        {
            delivered.is_settled = true;
            let ack = Settling { verdict: Verdict::Ack, is_upto: false };
            // If the ack buffer is full or the client is closed, the message is redelivered.
            let handles = std::iter::once(handle);
            let _ = self.origin.client.outbox().try_settle(ack, delivered.epoch, handles);
        }
        Message::new(delivered, Arc::clone(&self.origin))
    }

    /// Returns a job that the broker has canceled. Call this after [`Self::poll_message`] has
    /// returned `Pending`, so that a cancel never overtakes the delivery of its job.
    pub(crate) fn take_canceled(&self) -> Option<(Arc<Origin>, MessageId)> {
        let mut state = self.inbox.lock();
        // A run that has arrived since then has also woken the reader.
        if !state.runs.is_empty() {
            return None;
        }
        let id = state.canceled.pop_front()?;
        Some((Arc::clone(&self.origin), id))
    }

    pub(crate) fn poll_message(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Message, EndOfSubscription>> {
        loop {
            if let Some(message) = self.take() {
                return Poll::Ready(Ok(message));
            }
            let mut state = self.inbox.lock();
            if !state.runs.is_empty() {
                continue;
            }
            if let Some(end) = &state.end {
                return Poll::Ready(Err(end.clone()));
            }
            match &mut state.reader {
                Some(waker) => waker.clone_from(context.waker()),
                none => *none = Some(context.waker().clone()),
            }
            return Poll::Pending;
        }
    }
}

impl Stream for Subscription {
    type Item = Result<Message, EndOfSubscription>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Message, EndOfSubscription>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let message = ready!(self.poll_message(context));
        self.is_over = message.is_err();
        Poll::Ready(Some(message))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.leave();
        // If the channel is full, the connection task unsubscribes on its next tick.
        let _ = self
            .origin
            .client
            .try_send_command(Command::Unsubscribe { sub: self.sub, answer: None });
    }
}

/// The message buffer between the connection task and a subscription's reader.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) subscribe: Subscribe,
    /// Set if the messages are replies, which go directly to the waiting callers.
    replies: Option<Arc<PendingReplies>>,
    state: Mutex<InboxState>,
}

#[derive(Debug, Default)]
struct InboxState {
    runs: VecDeque<Run>,
    /// Messages that the reader had buffered when it stopped.
    unread: VecDeque<Delivered>,
    /// The canceled jobs that the worker has yet to learn about.
    canceled: VecDeque<MessageId>,
    /// The number of messages in `runs`, and the size of their frames.
    messages: usize,
    bytes: usize,
    /// Wakes the reader when messages arrive.
    reader: Option<Waker>,
    end: Option<EndOfSubscription>,
    /// The reader has stopped.
    is_left: bool,
}

impl Inbox {
    /// With `replies`, the inbox passes its messages to the pending requests.
    pub(crate) fn new(subscribe: Subscribe, replies: Option<Arc<PendingReplies>>) -> Arc<Self> {
        Arc::new(Self { subscribe, replies, state: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a run, or returns it if the inbox is full or is live and has no reader. The whole run
    /// is accepted as long as there is space for one message.
    pub(crate) fn add(&self, run: Run) -> Result<(), Run> {
        if let Some(replies) = &self.replies {
            run.all().into_iter().for_each(|reply| replies.answer(reply));
            return Ok(());
        }
        let mut state = self.lock();
        let (waiting_max, bytes_max) = self.subscribe.waiting_max();
        let has_room = state.messages < waiting_max && state.bytes < bytes_max;
        // Messages that arrive after the reader stopped are requeued with the rest. That happens
        // after the UNSUBSCRIBE, so that the broker does not count a failed attempt.
        let is_kept = if state.is_left { !self.subscribe.is_live() } else { has_room };
        if !is_kept {
            return Err(run);
        }
        state.messages += run.messages;
        state.bytes += run.frames.len();
        state.runs.push_back(run);
        wake(state);
        Ok(())
    }

    /// Tells the worker about a canceled job. Beyond the limit, a rejected extension does that.
    pub(crate) fn add_canceled(&self, id: MessageId) {
        let mut state = self.lock();
        if self.subscribe.is_worker && state.canceled.len() < self.subscribe.waiting_max().0 {
            state.canceled.push_back(id);
            wake(state);
        }
    }

    fn take(&self) -> Option<Run> {
        let mut state = self.lock();
        let run = state.runs.pop_front()?;
        state.messages -= run.messages;
        state.bytes -= run.frames.len();
        Some(run)
    }

    /// Removes and returns the unread messages.
    pub(crate) fn clear(&self) -> VecDeque<Delivered> {
        let mut state = self.lock();
        (state.messages, state.bytes) = (0, 0);
        state.canceled.clear();
        let (mut unread, runs) =
            (std::mem::take(&mut state.unread), std::mem::take(&mut state.runs));
        drop(state);
        unread.extend(runs.into_iter().flat_map(Run::all));
        unread
    }

    pub(crate) fn end(&self, end: EndOfSubscription) {
        let mut state = self.lock();
        state.end.get_or_insert(end);
        wake(state);
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.lock().end.is_some()
    }

    pub(crate) fn is_left(&self) -> bool {
        self.lock().is_left
    }
}

/// Releases the lock and wakes the reader if it is waiting.
fn wake(mut state: MutexGuard<'_, InboxState>) {
    let reader = state.reader.take();
    drop(state);
    if let Some(reader) = reader {
        reader.wake();
    }
}
