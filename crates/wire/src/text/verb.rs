//! The table of command verbs.

#![expect(missing_docs, reason = "strum derives `into_str` without a comment")]

use strum::{Display, IntoStaticStr, VariantArray};

/// The first word of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Display, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "UPPERCASE", const_into_str)]
#[allow(missing_docs)]
pub enum Verb {
    // Parsing tries the rows in order, so frequent verbs come first.
    Pub = 1,
    Ack = 4,
    Nack = 5,
    Ping = 9,
    Pong = 10,
    Credit = 8,
    Sub = 2,
    Unsub = 3,
    Reject = 6,
    Extend = 7,
    Get = 15,
    Connect = 0,
    Declare = 11,
    Delete = 12,
    Bind = 13,
    Unbind = 14,
    Purge = 16,
    List = 17,
    Stats = 18,
    Move = 19,
    Explain = 20,
    Rewind = 21,
    Fork = 22,
    Run = 23,
    Begin = 24,
    Commit = 25,
    Rollback = 26,
    Quit = 27,
    Admin = 28,
}

impl Verb {
    /// Every verb, the most frequent first.
    pub const ALL: [Self; 29] = crate::variants::all();

    /// The verb that `word` names, in any case.
    pub fn parse(word: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|verb| verb.name().as_bytes().eq_ignore_ascii_case(word))
    }

    /// A set of one.
    pub(crate) const fn bit(self) -> u32 {
        1 << self as u32
    }

    /// Returns the name that the specification uses.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}
