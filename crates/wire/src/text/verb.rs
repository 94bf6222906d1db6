//! The table of command verbs.

use crate::named_enum::named_enum;

named_enum! {
    /// The first word of a command.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    #[allow(missing_docs)]
    pub enum Verb;

    // Parsing tries the rows in order, so frequent verbs come first.
    Pub = 1 => "PUB",
    Ack = 4 => "ACK",
    Nack = 5 => "NACK",
    Ping = 9 => "PING",
    Pong = 10 => "PONG",
    Credit = 8 => "CREDIT",
    Sub = 2 => "SUB",
    Unsub = 3 => "UNSUB",
    Reject = 6 => "REJECT",
    Extend = 7 => "EXTEND",
    Get = 15 => "GET",
    Connect = 0 => "CONNECT",
    Declare = 11 => "DECLARE",
    Delete = 12 => "DELETE",
    Bind = 13 => "BIND",
    Unbind = 14 => "UNBIND",
    Purge = 16 => "PURGE",
    List = 17 => "LIST",
    Stats = 18 => "STATS",
    Move = 19 => "MOVE",
    Explain = 20 => "EXPLAIN",
    Rewind = 21 => "REWIND",
    Fork = 22 => "FORK",
    Run = 23 => "RUN",
    Begin = 24 => "BEGIN",
    Commit = 25 => "COMMIT",
    Rollback = 26 => "ROLLBACK",
    Quit = 27 => "QUIT",
    Admin = 28 => "ADMIN",
}

impl Verb {
    /// Every verb, the most frequent first.
    pub const ALL: [Self; 29] = Self::VARIANTS;

    /// The verb that `word` names, in any case.
    pub fn parse(word: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|verb| verb.name().as_bytes().eq_ignore_ascii_case(word))
    }

    /// A set of one.
    pub(crate) const fn bit(self) -> u32 {
        1 << self as u32
    }
}
