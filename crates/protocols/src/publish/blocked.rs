//! Copies of the decoded messages that wait for capacity or for another shard.

use super::batch::{Batch, Command};
use courant::convert::properties::{Describe, Draft, Timing};
use courant::memory::Reservation;
use courant::{ConfirmLevel, DestinationId, Outgoing, Properties};
use std::collections::VecDeque;

/// The messages that wait, in order, and their commands.
#[derive(Debug, smart_default::SmartDefault)]
pub(super) struct Blocked<T> {
    /// The payloads, which are freed together when the last message has left.
    payloads: Vec<u8>,
    /// Likewise, the encoded properties and the echoes.
    details: Vec<u8>,
    messages: VecDeque<StoredMessage>,
    /// The timing of each message that has properties.
    timings: VecDeque<Timing>,
    commands: VecDeque<StoredCommand<T>>,
    /// The number of messages of the first command that have been reported.
    reported: usize,
    wants_ids: bool,
    pub(super) reservation: Option<Reservation>,
}

/// The start and the end of a part of a buffer.
#[derive(Debug, Clone, Copy)]
struct Span([u32; 2]);

impl Span {
    fn write(buffer: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let start = buffer.len();
        write(buffer);
        Self([start, buffer.len()].map(short))
    }

    fn copy(buffer: &mut Vec<u8>, bytes: &[u8]) -> Self {
        Self::write(buffer, |out| out.extend_from_slice(bytes))
    }

    fn of(self, buffer: &[u8]) -> &[u8] {
        &buffer[self.0[0] as usize..self.0[1] as usize]
    }
}

#[derive(Debug)]
struct StoredMessage {
    to: DestinationId,
    level: ConfirmLevel,
    is_durable: bool,
    properties: Option<Span>,
    payload: Span,
}

#[derive(Debug)]
struct StoredCommand<T> {
    receipt: T,
    echo: [Span; 2],
    /// The number of its messages that wait.
    count: u32,
}

/// The properties of a stored message.
pub(super) struct StoredProperties<'a> {
    encoded: &'a [u8],
    timing: Timing,
}

impl Describe for StoredProperties<'_> {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        draft.properties = courant::split_properties(self.encoded, draft.headers);
        draft.timing = self.timing;
    }
}

impl<T: Copy> Blocked<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns its size in bytes, which changes whenever a message leaves.
    pub(super) fn held_bytes(&self) -> usize {
        self.payloads.len()
            + self.details.len()
            + self.messages.len() * size_of::<StoredMessage>()
            + self.commands.len() * size_of::<StoredCommand<T>>()
    }

    /// Returns the size of the payloads that it keeps in memory.
    pub(super) fn payload_bytes(&self) -> usize {
        self.payloads.len()
    }

    pub(super) fn receipts(&self) -> impl Iterator<Item = T> {
        self.commands.iter().map(|command| command.receipt)
    }

    /// Appends the messages of a batch from the index `first` on.
    #[cold]
    pub(super) fn push(&mut self, batch: &Batch<'_, T, impl Describe>, first: usize) {
        self.wants_ids |= batch.wants_ids;
        let mut start = 0;
        for &Command { receipt, echo, end } in &batch.commands {
            let start = std::mem::replace(&mut start, end);
            if end > first {
                self.reported += first.saturating_sub(start);
                let echo = echo.map(|bytes| Span::copy(&mut self.details, bytes));
                let count = short(end - start.max(first));
                self.commands.push_back(StoredCommand { receipt, echo, count });
            }
        }
        let messages = &batch.messages[first..];
        self.messages.reserve(messages.len());
        self.payloads.reserve(messages.iter().map(|it| it.payload.len()).sum());
        let mut described = batch.described.iter().skip_while(|(at, _)| *at < first).peekable();
        let mut headers = Vec::new();
        for (index, &Outgoing { to, payload, level, is_durable, .. }) in (first..).zip(messages) {
            let properties = described.next_if(|(at, _)| *at == index).map(|(_, described)| {
                headers.clear();
                let Draft { properties, timing, headers, .. } = Draft::of(described, &mut headers);
                self.timings.push_back(timing);
                let properties = Properties { headers, ..properties };
                Span::write(&mut self.details, |out| courant::encode_properties(out, &properties))
            });
            let payload = Span::copy(&mut self.payloads, payload);
            self.messages.push_back(StoredMessage { to, level, is_durable, properties, payload });
        }
    }

    /// Returns the first messages.
    pub(super) fn batch(&self, count_max: usize) -> Batch<'_, T, StoredProperties<'_>> {
        let mut batch =
            Batch { reported: self.reported, wants_ids: self.wants_ids, ..Batch::default() };
        let mut messages = self.messages.iter().take(count_max);
        let mut timings = self.timings.iter().copied();
        batch.messages.reserve(messages.len());
        for command in &self.commands {
            if messages.len() == 0 {
                break;
            }
            for message in messages.by_ref().take(command.count as usize) {
                let StoredMessage { to, level, is_durable, properties, payload } = *message;
                if let Some(properties) = properties {
                    let timing = timings.next().unwrap_or_default();
                    let encoded = properties.of(&self.details);
                    batch.describe_next(StoredProperties { encoded, timing });
                }
                let (properties, payload) = (&Properties::NONE, payload.of(&self.payloads));
                batch.push(Outgoing { to, properties, payload, level, is_durable });
            }
            batch.end_command(command.receipt, command.echo.map(|span| span.of(&self.details)));
        }
        batch
    }

    /// Removes the first messages, which have been reported.
    pub(super) fn pop(&mut self, count: usize) {
        for message in self.messages.drain(..count) {
            if message.properties.is_some() {
                self.timings.pop_front();
            }
            self.reported += 1;
            if let Some(command) = self.commands.front_mut() {
                command.count -= 1;
            }
            if self.commands.pop_front_if(|command| command.count == 0).is_some() {
                self.reported = 0;
            }
        }
    }
}

/// Narrows a count or an offset. The limits on commands keep both far below 2³².
fn short(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
