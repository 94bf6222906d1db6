//! Copies of the decoded messages that wait for capacity or for another shard.

use super::batch::{Batch, Command};
use super::properties::{Describe, Draft, Timing};
use courant::memory::Reservation;
use courant::{ConfirmLevel, DestinationId, Outgoing, Properties};
use std::collections::VecDeque;

/// The messages that wait, in order, and their commands.
#[derive(Debug)]
pub(super) struct Blocked<T> {
    /// The bytes of all of them. They are freed together.
    bytes: Vec<u8>,
    messages: VecDeque<StoredMessage>,
    /// The timing of each message that has properties.
    timings: VecDeque<Timing>,
    commands: VecDeque<StoredCommand<T>>,
    /// The number of messages of the first command that have been reported.
    reported: usize,
    wants_ids: bool,
    pub(super) reservation: Option<Reservation>,
}

/// The offsets of two adjacent parts of [`Blocked::bytes`].
#[derive(Debug, Clone, Copy)]
struct Parts([u32; 3]);

#[derive(Debug)]
struct StoredMessage {
    to: DestinationId,
    level: ConfirmLevel,
    is_durable: bool,
    has_properties: bool,
    /// Its encoded properties and its payload.
    parts: Parts,
}

#[derive(Debug)]
struct StoredCommand<T> {
    receipt: T,
    echo: Parts,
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

impl<T> Default for Blocked<T> {
    fn default() -> Self {
        Self {
            bytes: Vec::new(),
            messages: VecDeque::new(),
            timings: VecDeque::new(),
            commands: VecDeque::new(),
            reported: 0,
            wants_ids: false,
            reservation: None,
        }
    }
}

impl<T: Copy> Blocked<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns its size in bytes, which falls with every message that leaves.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
            + self.messages.len() * size_of::<StoredMessage>()
            + self.commands.len() * size_of::<StoredCommand<T>>()
    }

    pub(super) fn receipts(&self) -> impl Iterator<Item = T> {
        self.commands.iter().map(|command| command.receipt)
    }

    /// Appends the messages of a batch from the index `first` on.
    #[cold]
    pub(super) fn push(&mut self, batch: &Batch<'_, T, impl Describe>, first: usize) {
        self.wants_ids |= batch.wants_ids;
        let mut start = 0;
        for &Command { receipt, echo: [one, other], end } in &batch.commands {
            let start = std::mem::replace(&mut start, end);
            if end > first {
                self.reported += first.saturating_sub(start);
                let echo = self.store(|out| out.extend_from_slice(one), other);
                let count = short(end - start.max(first));
                self.commands.push_back(StoredCommand { receipt, echo, count });
            }
        }
        let messages = &batch.messages[first..];
        self.messages.reserve(messages.len());
        let mut payload_bytes: usize = messages.iter().map(|it| it.payload.len()).sum();
        let mut described = batch.described.iter().skip_while(|(at, _)| *at < first).peekable();
        let mut headers = Vec::new();
        for (index, &Outgoing { to, payload, level, is_durable, .. }) in (first..).zip(messages) {
            headers.clear();
            let own = described.next_if(|(at, _)| *at == index);
            let draft = own.map(|(_, described)| Draft::of(described, &mut headers));
            let has_properties = draft.is_some();
            self.timings.extend(draft.as_ref().map(|draft| draft.timing));
            let write = |out: &mut Vec<u8>| {
                if let Some(Draft { properties, headers, .. }) = draft {
                    courant::encode_properties(out, &Properties { headers, ..properties });
                }
                // A large message gets no more memory than it needs.
                out.reserve(payload_bytes);
            };
            let parts = self.store(write, payload);
            payload_bytes -= payload.len();
            self.messages.push_back(StoredMessage { to, level, is_durable, has_properties, parts });
        }
    }

    fn store(&mut self, write_first: impl FnOnce(&mut Vec<u8>), second: &[u8]) -> Parts {
        let start = self.bytes.len();
        write_first(&mut self.bytes);
        let middle = self.bytes.len();
        self.bytes.extend_from_slice(second);
        Parts([start, middle, self.bytes.len()].map(short))
    }

    fn load(&self, Parts(offsets): Parts) -> [&[u8]; 2] {
        let [start, middle, end] = offsets.map(|offset| offset as usize);
        [&self.bytes[start..middle], &self.bytes[middle..end]]
    }

    /// Returns all messages. Other shards expect every offer to start with the same ones.
    pub(super) fn batch(&self) -> Batch<'_, T, StoredProperties<'_>> {
        let mut batch =
            Batch { reported: self.reported, wants_ids: self.wants_ids, ..Batch::default() };
        batch.messages.reserve(self.messages.len());
        batch.commands.reserve(self.commands.len());
        let (mut messages, mut timings) = (self.messages.iter(), self.timings.iter().copied());
        for command in &self.commands {
            for message in messages.by_ref().take(command.count as usize) {
                let StoredMessage { to, level, is_durable, has_properties, parts } = *message;
                let [encoded, payload] = self.load(parts);
                if has_properties {
                    let timing = timings.next().unwrap_or_default();
                    batch.describe_next(StoredProperties { encoded, timing });
                }
                let properties = &Properties::NONE;
                batch.push(Outgoing { to, properties, payload, level, is_durable });
            }
            batch.end_command(command.receipt, self.load(command.echo));
        }
        batch
    }

    /// Removes the first messages, which have been reported.
    pub(super) fn pop(&mut self, count: usize) {
        for message in self.messages.drain(..count) {
            if message.has_properties {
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
