//! Batches of messages with the same destination and mode, encoded as in a PUBLISH frame. Each
//! batch has one buffer and is accounted for as a unit.

use std::sync::Arc;

use courant_wire::binary::PublishHead;
use courant_wire::binary::request::{self, RequestError};
use courant_wire::text::Confirm as Level;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::connection::ticket::Ticket;
use crate::destination::Destination;
use crate::error::PublishError;
use crate::limits::{FRAME_BYTES_MAX, FRAME_MESSAGES_MAX};
use crate::new_message::NewMessage;
use crate::publisher::{Account, Receipt};

/// The options that all messages of a PUBLISH share, apart from the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct PublishMode {
    pub(crate) level: Level,
    pub(crate) is_transient: bool,
    pub(crate) is_mandatory: bool,
    pub(crate) has_properties: bool,
    /// Resend on the next connection if this one ends before the confirm.
    pub(crate) is_sent_again: bool,
    /// Fail during a resource alarm instead of waiting.
    pub(crate) is_urgent: bool,
}

/// The recipient of a message's confirm.
#[derive(Debug)]
pub(crate) enum Recipient<'a> {
    /// A publisher, and the number that it assigned to the message.
    Publisher(&'a Arc<Account>, u64),
    /// A caller that awaits the confirm.
    Waiter(Waiter),
}

/// A caller that awaits a confirm, and the window capacity that its message occupies.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) sender: oneshot::Sender<Result<Receipt, PublishError>>,
    /// Set if the message has a timeout or a limit on retries.
    pub(crate) ticket: Option<Arc<Ticket>>,
    pub(crate) _room: OwnedSemaphorePermit,
}

#[derive(Debug)]
enum Recipients {
    /// The messages are numbered consecutively from `first`.
    Publisher { account: Arc<Account>, first: u64 },
    /// An entry is `None` once its waiter has been notified.
    Waiters(Vec<Option<Waiter>>),
}

/// The messages of one PUBLISH. Each receives exactly one result, in order. Messages without a
/// result fail when the batch is dropped.
#[derive(Debug)]
pub(crate) struct Batch {
    to: Destination,
    mode: PublishMode,
    job_queue: Option<Arc<str>>,
    bytes: Vec<u8>,
    /// The end offset of each message in `bytes`.
    ends: Vec<usize>,
    recipients: Recipients,
    /// The number of messages that have a result.
    answered: usize,
}

impl Batch {
    /// Creates a batch with one message.
    pub(crate) fn of(
        to: &Destination,
        mode: PublishMode,
        message: &NewMessage,
        recipient: Recipient<'_>,
    ) -> Self {
        let recipients = match recipient {
            Recipient::Publisher(account, first) => {
                Recipients::Publisher { account: Arc::clone(account), first }
            }
            Recipient::Waiter(_) => Recipients::Waiters(Vec::new()),
        };
        let (bytes, ends) = (Vec::new(), Vec::new());
        let job_queue = message.job_queue.clone();
        let mut batch =
            Self { to: to.clone(), mode, job_queue, bytes, ends, recipients, answered: 0 };
        batch.push(message, recipient);
        batch
    }

    /// Returns true if the message can join this batch.
    #[inline]
    pub(crate) fn takes(
        &self,
        to: &Destination,
        mode: PublishMode,
        message: &NewMessage,
        recipient: &Recipient<'_>,
    ) -> bool {
        let has_same_recipients = match (&self.recipients, recipient) {
            (Recipients::Publisher { account, .. }, Recipient::Publisher(other, _)) => {
                Arc::ptr_eq(account, other)
            }
            (Recipients::Waiters(_), Recipient::Waiter(_)) => true,
            _ => false,
        };
        has_same_recipients
            && self.mode == mode
            && self.job_queue == message.job_queue
            && self.ends.len() < FRAME_MESSAGES_MAX
            && self.bytes.len() + wire_bytes(message) <= FRAME_BYTES_MAX
            && self.to.is(to)
    }

    #[inline]
    pub(crate) fn push(&mut self, message: &NewMessage, recipient: Recipient<'_>) {
        if self.mode.has_properties {
            let properties = |out: &mut Vec<u8>| out.extend_from_slice(&message.properties);
            // invariant: the properties were validated before the message was queued.
            let _ = request::message_with(&mut self.bytes, properties, &message.payload);
        } else {
            request::message(&mut self.bytes, &message.payload);
        }
        self.ends.push(self.bytes.len());
        if let (Recipients::Waiters(waiters), Recipient::Waiter(waiter)) =
            (&mut self.recipients, recipient)
        {
            waiters.push(Some(waiter));
        }
    }

    pub(crate) fn mode(&self) -> PublishMode {
        self.mode
    }

    /// Returns true for the output of a job, which the broker may take during an alarm.
    pub(crate) fn is_output(&self) -> bool {
        self.job_queue.is_some()
    }

    /// Returns the number of messages without a result.
    pub(crate) fn left(&self) -> usize {
        self.ends.len() - self.answered
    }

    /// Returns the index of the first message without a result.
    pub(crate) fn answered(&self) -> usize {
        self.answered
    }

    /// Counts a send on the tickets of a batch without results. Messages that must not be sent any
    /// more are removed and fail.
    pub(crate) fn begin_send(&mut self) {
        let Recipients::Waiters(waiters) = &mut self.recipients else { return };
        let is_spent =
            |waiter: &mut Waiter| waiter.ticket.as_ref().is_some_and(|it| !it.begin_send());
        let mut has_gaps = false;
        for waiter in waiters.iter_mut().filter_map(|slot| slot.take_if(is_spent)) {
            has_gaps = true;
            // A caller that withdrew its message has stopped waiting.
            let _ = waiter.sender.send(Err(PublishError::Unknown));
        }
        if !has_gaps {
            return;
        }
        let (bytes, ends) = (std::mem::take(&mut self.bytes), std::mem::take(&mut self.ends));
        let mut start = 0;
        for (waiter, end) in waiters.iter().zip(ends) {
            if waiter.is_some() {
                self.bytes.extend_from_slice(bytes.get(start..end).unwrap_or_default());
                self.ends.push(self.bytes.len());
            }
            start = end;
        }
        waiters.retain(Option::is_some);
    }

    /// Records that the broker did not store the messages when they were last sent.
    pub(crate) fn undo_send(&self) {
        if let Recipients::Waiters(waiters) = &self.recipients {
            for ticket in waiters.iter().flatten().filter_map(|waiter| waiter.ticket.as_ref()) {
                ticket.undo_send();
            }
        }
    }

    /// Appends a PUBLISH frame with all messages of the batch.
    pub(crate) fn write(
        &self,
        req: u32,
        supports_output: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), RequestError> {
        let head = PublishHead {
            destination: self.to.wire(),
            is_transient: self.mode.is_transient,
            is_mandatory: self.mode.is_mandatory,
            confirm: self.mode.level,
            has_properties: self.mode.has_properties,
        };
        let job_queue = self.job_queue.as_deref().filter(|_| supports_output).map(str::as_bytes);
        let open = request::begin_output(out, req, &head, job_queue)?;
        out.extend_from_slice(&self.bytes);
        open.end(out);
        Ok(())
    }

    /// Completes the next `count` messages. `result` receives each message's index in that range.
    pub(crate) fn answer(
        &mut self,
        count: usize,
        result: impl Fn(u64) -> Result<Receipt, PublishError>,
    ) {
        let start = self.answered;
        let end = start.saturating_add(count).min(self.ends.len());
        let bytes = self.start_of(end) - self.start_of(start);
        self.answered = end;
        match &mut self.recipients {
            Recipients::Publisher { account, first } => {
                for (after, number) in (0..).zip(*first + place(start)..*first + place(end)) {
                    if let Err(error) = result(after) {
                        account.fail(number, error);
                    }
                }
                account.free(*first + place(start)..*first + place(end), place(bytes));
            }
            Recipients::Waiters(waiters) => {
                let waiters = waiters.get_mut(start..end).unwrap_or_default();
                for (after, waiter) in (0..).zip(waiters) {
                    if let Some(waiter) = waiter.take() {
                        // The caller may have stopped waiting.
                        let _ = waiter.sender.send(result(after));
                    }
                }
            }
        }
    }

    /// Confirms the next `count` messages. A publisher does not need the individual confirms, so
    /// they are built only for waiters.
    pub(crate) fn confirm(&mut self, count: usize, confirm: impl Fn(u64) -> Receipt) {
        if let Recipients::Publisher { account, first } = &self.recipients {
            let start = self.answered;
            let end = start.saturating_add(count).min(self.ends.len());
            let bytes = self.start_of(end) - self.start_of(start);
            account.free(*first + place(start)..*first + place(end), place(bytes));
            self.answered = end;
        } else {
            self.answer(count, |after| Ok(confirm(after)));
        }
    }

    /// Moves the next `count` messages to a new batch for resending, and marks them completed here.
    pub(crate) fn split_off(&mut self, count: usize) -> Self {
        let start = self.answered;
        let end = start.saturating_add(count).min(self.ends.len());
        self.answered = end;
        let from = self.start_of(start);
        let bytes = self.bytes.get(from..self.start_of(end)).unwrap_or_default().to_vec();
        let ends = self.ends.get(start..end).unwrap_or_default();
        let recipients = match &mut self.recipients {
            Recipients::Publisher { account, first } => {
                Recipients::Publisher { account: Arc::clone(account), first: *first + place(start) }
            }
            Recipients::Waiters(waiters) => {
                let part = waiters.get_mut(start..end).unwrap_or_default();
                Recipients::Waiters(part.iter_mut().map(Option::take).collect())
            }
        };
        let ends = ends.iter().map(|end| end - from).collect();
        let (to, job_queue) = (self.to.clone(), self.job_queue.clone());
        Self { to, mode: self.mode, job_queue, bytes, ends, recipients, answered: 0 }
    }

    /// Returns the messages without a result, for resending.
    pub(crate) fn rest(mut self) -> Self {
        if self.answered == 0 { self } else { self.split_off(usize::MAX) }
    }

    /// Returns the start offset of a message in `bytes`.
    fn start_of(&self, index: usize) -> usize {
        let before = index.checked_sub(1).and_then(|before| self.ends.get(before));
        before.copied().unwrap_or_default()
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        if self.left() > 0 {
            self.answer(usize::MAX, |_| Err(PublishError::Closed));
        }
    }
}

/// Returns the encoded size of a message in a PUBLISH, which is what a window counts.
#[inline]
pub(crate) fn wire_bytes(message: &NewMessage) -> usize {
    let properties = if message.properties.is_empty() { 0 } else { message.properties.len() + 2 };
    message.payload.len() + properties + 4
}

#[inline]
fn place(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}
