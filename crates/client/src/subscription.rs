//! Subscriptions: what is asked for, and the messages that came and were not read yet.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use courant_wire::binary::{self, Verdict};
use courant_wire::limits::NAME_BYTES_MAX;
use futures_core::Stream;

use crate::client::Client;
use crate::destination::Destination;
use crate::error::{EndOfSubscription, RequestError};
use crate::limits::{CREDIT_BYTES, LIVE_BYTES_MAX, LIVE_MAX};
use crate::message::{Delivered, Message};
use crate::outbox::Settling;
use crate::requester::PendingReplies;
use crate::run::Run;
use crate::worker::Command;

/// What to subscribe to, and how.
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
    priority: i32,
}

/// What a subscription keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Of a queue: its messages. Of a topic or an exchange: a queue of the session's own, which
    /// goes with the connection.
    Session,
    /// Of a topic or an exchange: the queue of this name, which waits when nobody is there.
    Durable(String),
    /// Straight from the publisher, at most once, with nothing to settle.
    Live,
}

impl Subscribe {
    /// In mode [`Mode::Session`], with a credit of 256 messages and 32 MiB.
    pub fn new(to: Destination) -> Self {
        let (mode, credit_bytes) = (Mode::Session, CREDIT_BYTES);
        let (visibility_ms, is_auto, priority) = (None, false, 0);
        Self { to, mode, credit: 256, credit_bytes, visibility_ms, is_auto, priority }
    }

    /// In another mode.
    #[must_use]
    pub fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// How many messages may be open, those that were not read yet included; at least one.
    #[must_use]
    pub fn credit(mut self, messages: u32) -> Self {
        self.credit = messages.max(1);
        self
    }

    /// The same in bytes of their payloads, at least one; a message that is larger comes alone.
    #[must_use]
    pub fn credit_bytes(mut self, bytes: u64) -> Self {
        self.credit_bytes = bytes.max(1);
        self
    }

    /// How long a message may be open before it goes to another.
    #[must_use]
    pub fn visibility_ms(mut self, milliseconds: u64) -> Self {
        self.visibility_ms = Some(milliseconds);
        self
    }

    /// Gets messages before subscriptions with a lower priority, as long as it has credit; 0 is the
    /// usual.
    #[must_use]
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }

    /// Acks each message as it is read, so that there is nothing to settle. What was read and not
    /// handled when a process dies is lost; what was not read is not.
    #[must_use]
    pub fn auto_ack(mut self) -> Self {
        self.is_auto = true;
        self
    }

    pub(crate) fn is_live(&self) -> bool {
        self.mode == Mode::Live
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
            destination: self.to.wire(),
            subscriber,
            credit: (!self.is_live()).then_some(self.credit),
            credit_bytes: (!self.is_live()).then_some(self.credit_bytes),
            visibility: self.visibility_ms.filter(|_| !self.is_live()),
            priority: if self.is_live() { 0 } else { self.priority },
        }
    }

    /// Messages and bytes that may wait for the reader.
    fn waiting_max(&self) -> (usize, usize) {
        if self.is_live() {
            return (LIVE_MAX, LIVE_BYTES_MAX);
        }
        let bytes = usize::try_from(self.credit_bytes).unwrap_or(usize::MAX);
        (usize::try_from(self.credit).unwrap_or(usize::MAX), bytes)
    }
}

/// A subscription; it ends when it is dropped. What came and was not read is given back then.
///
/// It goes on after a disconnect by itself, under the same number. As a [`Stream`] it ends behind
/// the error that says why.
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    sub: u32,
    inbox: Arc<Inbox>,
    /// What was taken from the inbox, decoded and not.
    ready: VecDeque<Delivered>,
    run: Option<Run>,
    /// The stream has told why it ended.
    is_over: bool,
}

impl Subscription {
    pub(crate) fn new(client: Client, sub: u32, inbox: Arc<Inbox>) -> Self {
        let ready = VecDeque::new();
        Self { client, sub, inbox, ready, run: None, is_over: false }
    }

    /// The number that events call it by.
    pub fn number(&self) -> u32 {
        self.sub
    }

    /// Waits for the next message. Nothing is lost if it is dropped before.
    pub async fn next(&mut self) -> Result<Message, EndOfSubscription> {
        poll_fn(|context| self.poll_message(context)).await
    }

    /// Waits for a message, and takes all that are there then, but no more than so many.
    pub async fn next_many(&mut self, max: usize) -> Result<Vec<Message>, EndOfSubscription> {
        let mut messages = vec![self.next().await?];
        while messages.len() < max
            && let Some(message) = self.take()
        {
            messages.push(message);
        }
        Ok(messages)
    }

    /// Ends it, and waits until the broker has ended it, too. Of a queue or a durable subscriber,
    /// what was read may still be settled. What was not read is given back, and no more is read.
    pub async fn end(&mut self) -> Result<(), RequestError> {
        self.leave();
        let sub = self.sub;
        self.client
            .request_of_task(|answer| Command::Unsubscribe { sub, answer: Some(answer) })
            .await
    }

    /// Nothing is read any more; what was taken and not read is put where it can be given back.
    fn leave(&mut self) {
        let mut state = self.inbox.lock();
        state.is_left = true;
        state.end.get_or_insert(EndOfSubscription::Closed);
        state.unread.extend(self.ready.drain(..));
        state.runs.extend(self.run.take());
    }

    /// The next message that is there.
    #[inline]
    fn take(&mut self) -> Option<Message> {
        loop {
            while let Some(delivered) = self.ready.pop_front() {
                // One of another connection comes again, but for those that never do.
                if delivered.epoch == self.client.epoch() || self.inbox.is_live {
                    return Some(self.hand_out(delivered));
                }
            }
            if !self.run.as_mut().is_some_and(|run| run.next(&mut self.ready)) {
                // What was read is let go of, also if there is nothing else.
                self.run = self.inbox.take();
                self.run.as_ref()?;
            }
        }
    }

    #[inline]
    fn hand_out(&self, mut delivered: Delivered) -> Message {
        if self.inbox.is_auto
            && let Some(handle) = delivered.open()
        {
            delivered.is_settled = true;
            let ack = Settling { verdict: Verdict::Ack, is_upto: false };
            // One that finds no room, or nobody, comes again.
            let handles = std::iter::once(handle);
            let _ = self.client.outbox().try_settle(ack, delivered.epoch, handles);
        }
        Message { delivered, client: self.client.clone() }
    }

    fn poll_message(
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
        // If there is no room for it, the connection's task finds it left at its next look.
        let _ = self.client.try_send_command(Command::Unsubscribe { sub: self.sub, answer: None });
    }
}

/// Messages between the connection's task and the reader.
#[derive(Debug)]
pub(crate) struct Inbox {
    waiting_max: usize,
    bytes_max: usize,
    /// Its messages do not come again after a disconnect.
    is_live: bool,
    /// They are acked as they are read.
    is_auto: bool,
    /// They are replies, and go to those who wait for them.
    replies: Option<Arc<PendingReplies>>,
    state: Mutex<InboxState>,
}

#[derive(Debug, Default)]
struct InboxState {
    runs: VecDeque<Run>,
    /// What a reader had taken when it left.
    unread: VecDeque<Delivered>,
    /// How many messages are in the runs, and the bytes of their frames.
    messages: usize,
    bytes: usize,
    /// Who waits for more.
    reader: Option<Waker>,
    end: Option<EndOfSubscription>,
    /// Nobody reads it any more.
    is_left: bool,
}

impl Inbox {
    pub(crate) fn new(subscribe: &Subscribe) -> Self {
        let (waiting_max, bytes_max) = subscribe.waiting_max();
        let (is_live, is_auto) = (subscribe.is_live(), subscribe.is_auto);
        let (replies, state) = (None, Mutex::default());
        Self { waiting_max, bytes_max, is_live, is_auto, replies, state }
    }

    pub(crate) fn of_replies(subscribe: &Subscribe, pending: Arc<PendingReplies>) -> Self {
        Self { replies: Some(pending), ..Self::new(subscribe) }
    }

    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds messages; if there is no room, they come back, and so do live ones that nobody reads
    /// any more. As long as there is room for one, a whole run finds some.
    pub(crate) fn add(&self, run: Run) -> Result<(), Run> {
        if let Some(replies) = &self.replies {
            run.all().into_iter().for_each(|reply| replies.answer(reply));
            return Ok(());
        }
        let mut state = self.lock();
        let has_room = state.messages < self.waiting_max && state.bytes < self.bytes_max;
        // What comes after the reader left is given back with the rest: after the UNSUB, so that
        // the broker takes none of it for a failed attempt.
        let is_kept = if state.is_left { !self.is_live } else { has_room };
        if !is_kept {
            return Err(run);
        }
        state.messages += run.messages;
        state.bytes += run.bytes();
        state.runs.push_back(run);
        wake(state);
        Ok(())
    }

    fn take(&self) -> Option<Run> {
        let mut state = self.lock();
        let run = state.runs.pop_front()?;
        state.messages -= run.messages;
        state.bytes -= run.bytes();
        Some(run)
    }

    /// Takes what was not read.
    pub(crate) fn clear(&self) -> VecDeque<Delivered> {
        let mut state = self.lock();
        (state.messages, state.bytes) = (0, 0);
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

    pub(crate) fn is_live(&self) -> bool {
        self.is_live
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.lock().end.is_some()
    }

    pub(crate) fn is_left(&self) -> bool {
        self.lock().is_left
    }
}

/// Lets go of the lock and wakes the reader, if one waits.
fn wake(mut state: MutexGuard<'_, InboxState>) {
    let reader = state.reader.take();
    drop(state);
    if let Some(reader) = reader {
        reader.wake();
    }
}
