//! The messages of one read, and the reports of their outcomes.

use super::{Outcome, final_outcomes};
use courant::convert::properties::{Describe, Draft};
use courant::{Header, Outgoing, Properties, Session};
use smallvec::SmallVec;

/// A list that needs no allocation for a client that sends one command at a time.
type Short<T> = SmallVec<T, 4>;

/// Messages that go to the broker together. `T` is the receipt of a command, and `D` holds the
/// properties of a message.
#[derive(Debug, smart_default::SmartDefault, derive_more::Deref, derive_more::DerefMut)]
pub(crate) struct Batch<'a, T, D> {
    /// Their properties are in `described`. The batch dereferences to a slice of them.
    #[deref(forward)]
    #[deref_mut(forward)]
    pub(super) messages: Short<Outgoing<'a>>,
    /// The properties of the messages that have any, each with its index.
    pub(super) described: Vec<(usize, D)>,
    pub(super) commands: Short<Command<'a, T>>,
    /// The number of messages of the first command that were reported from an earlier batch.
    pub(super) reported: usize,
    /// Whether every accepted message needs an ID.
    pub(crate) wants_ids: bool,
}

/// A command that publishes one or more messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Command<'a, T> {
    pub(super) receipt: T,
    pub(super) echo: [&'a [u8]; 2],
    /// The index after its last message.
    pub(super) end: usize,
}

/// The storage for [`Batch::messages`].
#[derive(Debug, Default)]
pub(crate) struct Scratch<'s> {
    headers: Vec<Header<'s>>,
    /// The properties of each message that has any, and the end of its headers.
    properties: Vec<(Properties<'s>, usize)>,
    messages: Vec<Outgoing<'s>>,
}

impl<'a, T: Copy, D: Describe> Batch<'a, T, D> {
    /// Sets the properties of the message that is added next.
    pub(crate) fn describe_next(&mut self, properties: D) {
        self.described.push((self.messages.len(), properties));
    }

    #[inline]
    pub(crate) fn push(&mut self, message: Outgoing<'a>) {
        self.messages.push(message);
    }

    /// Ends the command of the messages that were added since the last call. Their report has the
    /// receipt and `echo`, the parts of the input that a reply may have to repeat.
    #[inline]
    pub(crate) fn end_command(&mut self, receipt: T, echo: [&'a [u8]; 2]) {
        self.commands.push(Command { receipt, echo, end: self.messages.len() });
    }

    pub(super) fn clear(&mut self) {
        self.messages.clear();
        self.described.clear();
        self.commands.clear();
        self.wants_ids = false;
    }

    /// Returns the messages with their properties.
    #[inline]
    pub(crate) fn messages<'s>(
        &'s self,
        session: &Session,
        scratch: &'s mut Scratch<'s>,
    ) -> &'s [Outgoing<'s>] {
        if self.described.is_empty() {
            return &self.messages[..];
        }
        let Scratch { headers, properties, messages } = scratch;
        let (now, mut clocks) = (courant::EngineTime(session.now_ms()), None);
        properties.extend(self.described.iter().map(|(_, described)| {
            let Draft { properties, timing, headers, .. } = Draft::of(described, &mut *headers);
            (
                timing.apply(properties, now, || *clocks.get_or_insert_with(|| session.now())),
                headers.len(),
            )
        }));
        messages.extend_from_slice(&self.messages);
        let (headers, mut start): (&'s [Header<'s>], _) = (headers, 0);
        for ((index, _), (own, end)) in self.described.iter().zip(properties) {
            own.headers = &headers[std::mem::replace(&mut start, *end)..*end];
            messages[*index].properties = own;
        }
        messages
    }

    /// Publishes the messages up to the first one that has to wait. Returns their number.
    #[inline]
    pub(super) fn offer<E>(
        &self,
        session: &mut Session,
        reply: impl FnOnce(&Session, Reports<'_, T>) -> Result<(), E>,
    ) -> Result<usize, E> {
        let mut scratch = Scratch::default();
        let messages = self.messages(session, &mut scratch);
        session.publish_mode_mut().repeats_offers = true;
        let _ = session.publish(messages, self.wants_ids);
        session.publish_mode_mut().repeats_offers = false;
        let outcomes = final_outcomes(session);
        let commands = &self.commands[..];
        reply(session, Reports { commands, messages, outcomes, reported: self.reported })?;
        Ok(outcomes.len())
    }
}

impl<D> Batch<'_, (), D> {
    /// Removes a message from a batch without commands.
    pub(crate) fn remove(&mut self, index: usize) {
        self.messages.remove(index);
        self.described.retain(|(at, _)| *at != index);
        self.described.iter_mut().filter(|(at, _)| *at > index).for_each(|(at, _)| *at -= 1);
    }
}

/// The outcomes of the first messages of a batch.
pub(crate) struct Reports<'r, T> {
    commands: &'r [Command<'r, T>],
    messages: &'r [Outgoing<'r>],
    outcomes: &'r [Outcome],
    reported: usize,
}

/// The outcomes of consecutive messages of one command.
pub(crate) struct Report<'r, T> {
    pub(crate) receipt: T,
    pub(crate) echo: [&'r [u8]; 2],
    /// The index of the first of them in the command.
    pub(crate) first: usize,
    pub(crate) messages: &'r [Outgoing<'r>],
    pub(crate) outcomes: &'r [Outcome],
}

/// The outcome of a command that has one message.
pub(crate) struct Single<'r, T> {
    pub(crate) receipt: T,
    pub(crate) echo: [&'r [u8]; 2],
    pub(crate) message: &'r Outgoing<'r>,
    pub(crate) outcome: &'r Outcome,
}

impl<'r, T: Copy> Reports<'r, T> {
    /// Returns the reports by command.
    #[inline]
    pub(crate) fn by_command(self) -> impl Iterator<Item = Report<'r, T>> {
        let Self { commands, messages, outcomes, mut reported } = self;
        let mut next = 0;
        commands.iter().map_while(move |&Command { receipt, echo, end }| {
            let end = end.min(outcomes.len());
            let own = std::mem::replace(&mut next, end)..end;
            let (messages, outcomes) = (&messages[own.clone()], &outcomes[own]);
            let first = std::mem::take(&mut reported);
            (!outcomes.is_empty()).then_some(Report { receipt, echo, first, messages, outcomes })
        })
    }

    /// Returns the reports of a protocol in which each command has one message.
    #[inline]
    pub(crate) fn singles(self) -> impl Iterator<Item = Single<'r, T>> {
        let all = self.commands.iter().zip(self.messages).zip(self.outcomes);
        all.map(|((&Command { receipt, echo, .. }, message), outcome)| Single {
            receipt,
            echo,
            message,
            outcome,
        })
    }
}
