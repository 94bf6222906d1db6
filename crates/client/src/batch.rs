//! Messages that go to one destination in one way, written as they stand in a PUBLISH: one buffer
//! and one account for all of them, whatever their number.

use std::ops::Range;
use std::sync::Arc;

use courant_wire::binary::PublishHead;
use courant_wire::binary::request::{self, RequestError};
use courant_wire::text::Confirm as Level;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::destination::Destination;
use crate::error::PublishError;
use crate::limits::{FRAME_BYTES_MAX, FRAME_MESSAGES_MAX};
use crate::new_message::NewMessage;
use crate::publisher::{Account, Confirm};

/// What all messages of a PUBLISH have in common beside their destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct PublishMode {
    pub(crate) level: Level,
    pub(crate) is_transient: bool,
    pub(crate) is_mandatory: bool,
    pub(crate) has_properties: bool,
    /// Over the next connection, if this one ends before the confirm.
    pub(crate) is_sent_again: bool,
    /// Fails when the broker is short of something, instead of waiting.
    pub(crate) is_urgent: bool,
}

/// Who gets the confirm of a message.
#[derive(Debug)]
pub(crate) enum Recipient<'a> {
    /// A publisher, with its number of the message.
    Publisher(&'a Arc<Account>, u64),
    /// One who awaits it.
    Waiter(Waiter),
}

/// One who awaits the confirm of a message, and the room of that in the window.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) sender: oneshot::Sender<Result<Confirm, PublishError>>,
    pub(crate) _room: OwnedSemaphorePermit,
}

#[derive(Debug)]
enum Recipients {
    /// The messages have numbers that follow the first one's.
    Publisher { account: Arc<Account>, first: u64 },
    /// `None` once it was told.
    Waiters(Vec<Option<Waiter>>),
}

/// Those messages. They are answered in their order, each once; those that go without an answer
/// have failed.
#[derive(Debug)]
pub(crate) struct Batch {
    to: Destination,
    mode: PublishMode,
    bytes: Vec<u8>,
    /// Where each ends in `bytes`.
    ends: Vec<usize>,
    recipients: Recipients,
    /// How many are answered.
    answered: usize,
}

impl Batch {
    /// One message.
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
        let mut batch = Self { to: to.clone(), mode, bytes, ends, recipients, answered: 0 };
        batch.push(message, recipient);
        batch
    }

    /// Returns true if a message goes with these.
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
            && self.ends.len() < FRAME_MESSAGES_MAX
            && self.bytes.len() + wire_bytes(message) <= FRAME_BYTES_MAX
            && self.to.is(to)
    }

    #[inline]
    pub(crate) fn push(&mut self, message: &NewMessage, recipient: Recipient<'_>) {
        if self.mode.has_properties {
            let properties = |out: &mut Vec<u8>| out.extend_from_slice(&message.properties);
            // invariant: they were checked when the message was handed over.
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

    /// How many are not answered.
    pub(crate) fn left(&self) -> usize {
        self.ends.len() - self.answered
    }

    /// The place of the first that is not answered.
    pub(crate) fn answered(&self) -> usize {
        self.answered
    }

    /// Appends a PUBLISH of all of them.
    pub(crate) fn write(&self, req: u32, out: &mut Vec<u8>) -> Result<(), RequestError> {
        let head = PublishHead {
            destination: self.to.wire(),
            is_transient: self.mode.is_transient,
            is_mandatory: self.mode.is_mandatory,
            confirm: self.mode.level,
            has_properties: self.mode.has_properties,
        };
        let open = request::begin_publish(out, req, &head)?;
        out.extend_from_slice(&self.bytes);
        open.end(out);
        Ok(())
    }

    /// Answers the next `count` of them; `result` is given the place among these.
    pub(crate) fn answer(
        &mut self,
        count: usize,
        result: impl Fn(u64) -> Result<Confirm, PublishError>,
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
                account.free(place(end - start), place(bytes));
            }
            Recipients::Waiters(waiters) => {
                let waiters = waiters.get_mut(start..end).unwrap_or_default();
                for (after, waiter) in (0..).zip(waiters) {
                    if let Some(waiter) = waiter.take() {
                        // Whoever does not wait any more need not be told.
                        let _ = waiter.sender.send(result(after));
                    }
                }
            }
        }
    }

    /// Answers the next `count` of them with their confirms, all of which are good: of a publisher,
    /// nobody asks for them.
    pub(crate) fn confirm(&mut self, count: usize, confirm: impl Fn(u64) -> Confirm) {
        if let Recipients::Publisher { account, .. } = &self.recipients {
            let start = self.answered;
            let end = start.saturating_add(count).min(self.ends.len());
            let bytes = self.start_of(end) - self.start_of(start);
            account.free(place(end - start), place(bytes));
            self.answered = end;
        } else {
            self.answer(count, |after| Ok(confirm(after)));
        }
    }

    /// Takes the next `count` out, to be sent again; here they count as answered.
    pub(crate) fn split_off(&mut self, count: usize) -> Self {
        let start = self.answered;
        let end = start.saturating_add(count).min(self.ends.len());
        self.answered = end;
        self.part(start..end)
    }

    /// Those that are not answered, to be sent again.
    pub(crate) fn rest(mut self) -> Self {
        if self.answered == 0 { self } else { self.split_off(usize::MAX) }
    }

    fn part(&mut self, places: Range<usize>) -> Self {
        let from = self.start_of(places.start);
        let bytes = self.bytes.get(from..self.start_of(places.end)).unwrap_or_default().to_vec();
        let ends = self.ends.get(places.clone()).unwrap_or_default();
        let recipients = match &mut self.recipients {
            Recipients::Publisher { account, first } => Recipients::Publisher {
                account: Arc::clone(account),
                first: *first + place(places.start),
            },
            Recipients::Waiters(waiters) => {
                let part = waiters.get_mut(places).unwrap_or_default();
                Recipients::Waiters(part.iter_mut().map(Option::take).collect())
            }
        };
        let ends = ends.iter().map(|end| end - from).collect();
        Self { to: self.to.clone(), mode: self.mode, bytes, ends, recipients, answered: 0 }
    }

    /// Where a message begins in the bytes.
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

/// Bytes of a message in a PUBLISH; a window counts these.
#[inline]
pub(crate) fn wire_bytes(message: &NewMessage) -> usize {
    let properties = if message.properties.is_empty() { 0 } else { message.properties.len() + 2 };
    message.payload.len() + properties + 4
}

#[inline]
fn place(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}
