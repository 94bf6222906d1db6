//! The destination of a command: `queue:NAME`, `topic:NAME` or `exchange:NAME`.
//!
//! DECLARE also accepts `namespace:NAME`. DECLARE and DELETE accept `policy:NAME` and
//! `schedule:NAME`, and RUN accepts only the latter.

#![expect(missing_docs, reason = "strum derives `into_str` without a comment")]

use super::options::split_at_colon;
use crate::escape::{NameError, Text};
use strum::{Display, IntoStaticStr};

/// What kind of thing a destination names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Display, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum DestinationKind {
    /// `queue:`
    Queue,
    /// `topic:`
    Topic,
    /// `exchange:`
    Exchange,
    /// `namespace:`, of DECLARE only.
    Namespace,
    /// `schedule:`, of DECLARE, DELETE and RUN.
    Schedule,
    /// `policy:`, of DECLARE and DELETE.
    Policy,
}

impl DestinationKind {
    /// Returns the name that the specification uses.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// A destination as it stands on the line. Two that are equal mean the same; two that differ may
/// still mean the same, by escapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination<'a> {
    /// What it names.
    pub kind: DestinationKind,
    /// The name, not yet unescaped, its escapes well formed; empty only in `DECLARE queue:`.
    pub raw_name: Text<'a>,
}

impl<'a> Destination<'a> {
    /// Splits `queue:NAME`; `None` if it has another form.
    pub fn parse(word: &'a [u8]) -> Option<Self> {
        let (kind, name) = Self::split(word)?;
        Some(Self { kind, raw_name: Text::new(name) })
    }

    /// As [`Destination::parse`], of DECLARE: a namespace too, and a queue without a name, for
    /// which the server chooses one.
    pub(crate) fn parse_declared(word: &'a [u8]) -> Option<Self> {
        use DestinationKind::{Namespace, Policy, Queue, Schedule};
        if word == b"queue:" {
            return Some(Self { kind: Queue, raw_name: Text::plain(b"") });
        }
        Self::parse_as(word, &[Namespace, Schedule, Policy]).or_else(|| Self::parse(word))
    }

    /// Parses `KIND:NAME` if its kind is one of `kinds`.
    pub(crate) fn parse_as(word: &'a [u8], kinds: &[DestinationKind]) -> Option<Self> {
        let (prefix, name) = split_at_colon(word).filter(|(_, name)| !name.is_empty())?;
        let kind = *kinds.iter().find(|kind| kind.name().as_bytes() == prefix)?;
        Some(Self { kind, raw_name: Text::new(name) })
    }

    /// As [`Destination::parse`] for a word that is known to have no `%`.
    #[inline]
    pub(crate) fn parse_plain(word: &'a [u8]) -> Option<Self> {
        let (kind, name) = Self::split(word)?;
        Some(Self { kind, raw_name: Text::plain(name) })
    }

    #[inline]
    fn split(word: &'a [u8]) -> Option<(DestinationKind, &'a [u8])> {
        let (kind, name) = if let Some(name) = word.strip_prefix(b"queue:") {
            (DestinationKind::Queue, name)
        } else if let Some(name) = word.strip_prefix(b"topic:") {
            (DestinationKind::Topic, name)
        } else {
            (DestinationKind::Exchange, word.strip_prefix(b"exchange:")?)
        };
        if name.is_empty() { None } else { Some((kind, name)) }
    }

    /// The name, unescaped into `buffer` where it has to be, and valid.
    pub fn name(&self, buffer: &'a mut Vec<u8>) -> Result<&'a str, NameError> {
        self.raw_name.name(buffer)
    }
}
