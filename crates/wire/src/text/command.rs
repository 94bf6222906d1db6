//! Decoded commands. They borrow from the input, and their options are validated against the table.

#![expect(missing_docs, reason = "strum derives `into_str` without a comment")]

use super::destination::Destination;
use super::error::WireError;
use super::options::{Handles, Options};
use super::verb::Verb;
use crate::admin::Collection;
use crate::id::Handle;
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};
use strum::{Display, IntoStaticStr, VariantArray};

/// What the beginning of some input is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Decoded<'a> {
    /// A whole command, body included.
    Command {
        /// The command.
        command: Command<'a>,
        /// The bytes it took, its last line end included; never more than were given.
        consumed: usize,
    },
    /// An empty line (or one of spaces). It is no command: it has no reply and no ordinal.
    Blank {
        /// The bytes it took.
        consumed: usize,
    },
    /// More bytes are needed.
    Incomplete {
        /// The bytes needed in all, those given included, as far as is known: the line, the body
        /// and the shortest line end. Zero while the end of the line has not been seen. It is below
        /// the limits, but it is the client's word: let a buffer grow as bytes arrive.
        wanted: usize,
    },
    /// Not a command that can be carried out.
    Refused {
        /// What is wrong.
        error: WireError,
        /// The bytes to skip, body included, after which the next command begins; `None` where that
        /// is not known and the connection has to close.
        consumed: Option<usize>,
        /// The first word as it was typed; may be empty, of any bytes, and as long as a line.
        verb: &'a [u8],
        /// The token of a valid `req:`, to be echoed.
        req: Option<&'a [u8]>,
    },
}

/// A command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Command<'a> {
    /// `CONNECT [options] [json]`
    Connect {
        /// The JSON object, not yet parsed (see [`super::Login::parse`]); empty if there is none.
        json: &'a [u8],
        /// `req` only.
        options: Options<'a>,
    },
    /// `PUB destination [options] size`, and the body.
    Publish(Publish<'a>),
    /// `SUB destination [options]`
    Subscribe {
        /// What to subscribe to.
        destination: Destination<'a>,
        /// All of SUB.
        options: Options<'a>,
    },
    /// `UNSUB sub_id:ID`
    Unsubscribe {
        /// The subscription.
        sub_id: &'a [u8],
        /// `req` only.
        options: Options<'a>,
    },
    /// One of these commands:
    ///
    /// - `ACK msg_id:H… [upto:H] [confirm:synced]`
    /// - `NACK msg_id:H… [requeue:yes] [reason:…]`
    /// - `REJECT msg_id:H… [reason:…]`
    /// - `EXTEND msg_id:H… [ms:N]`
    Settle(Settle<'a>),
    /// `CREDIT sub_id:ID n:N`, or `CREDIT [n:N] [bytes:N]` for the session's own
    Credit {
        /// The subscription; none is the session.
        sub_id: Option<&'a [u8]>,
        /// Messages to add to the subscription's credit, or those that may be open in the session;
        /// at least one.
        n: Option<u32>,
        /// `bytes` of the session, and `req`.
        options: Options<'a>,
    },
    /// `PING`
    Ping {
        /// `req` only.
        options: Options<'a>,
    },
    /// `PONG`, the answer to the server's PING; has no reply.
    Pong,
    /// A management command for one destination:
    ///
    /// - `DECLARE destination [options]`
    /// - `DELETE destination [options]`
    /// - `PURGE queue:Q [msg_id:ID…]`
    /// - `EXPLAIN destination [msg_id:ID] [key:K]`
    /// - `REWIND destination [name:S] [since:MS|msg_id:ID]`
    /// - `RUN schedule:NAME`
    Manage {
        /// Which of these commands it is.
        verb: Verb,
        /// The object of the command. A topic with `name:` means that subscriber.
        destination: Destination<'a>,
        /// The options of the verb.
        options: Options<'a>,
    },
    /// A management command for two destinations:
    ///
    /// - `BIND source target [key:K]`
    /// - `UNBIND source target [key:K]`
    /// - `FORK destination queue:NEW [name:S] [since:MS|msg_id:ID]`
    ManagePair {
        /// Which of these commands it is.
        verb: Verb,
        /// The exchange or topic that messages come from. For FORK, it is a queue or the topic of a
        /// subscriber.
        source: Destination<'a>,
        /// The queue or exchange that messages go to. For FORK, it is the queue to create.
        target: Destination<'a>,
        /// The options of the verb.
        options: Options<'a>,
    },
    /// `GET destination [options]`
    Get {
        /// The queue.
        destination: Destination<'a>,
        /// All of GET.
        options: Options<'a>,
    },
    /// `MOVE queue:Q [destination] msg_id:ID…`
    Move {
        /// The queue that they are in.
        source: Destination<'a>,
        /// Where they go; dead letters go back where they came from if there is none.
        target: Option<Destination<'a>>,
        /// `msg_id`, `key` and `req`.
        options: Options<'a>,
    },
    /// `LIST queues|… [destination] [after:NAME] [count:N]`
    List {
        /// What.
        what: Listed,
        /// Of what alone; bindings, subscriptions and messages only.
        of: Option<Destination<'a>>,
        /// All of LIST.
        options: Options<'a>,
    },
    /// `STATS [destination]`
    Stats {
        /// What to show; everything if there is none.
        destination: Option<Destination<'a>>,
        /// `req` only.
        options: Options<'a>,
    },
    /// `BEGIN`: what is published and settled from here on waits for COMMIT.
    Begin {
        /// `req` only.
        options: Options<'a>,
    },
    /// `COMMIT`
    Commit {
        /// `req` only.
        options: Options<'a>,
    },
    /// `ROLLBACK`
    Rollback {
        /// `req` only.
        options: Options<'a>,
    },
    /// `ADMIN [options] json`
    Admin {
        /// The JSON of an [admin request](crate::admin::Request), not yet parsed.
        json: &'a [u8],
        /// `req` only.
        options: Options<'a>,
    },
    /// `QUIT`
    Quit {
        /// `req` only.
        options: Options<'a>,
    },
}

impl<'a> Command<'a> {
    /// Its verb.
    pub fn verb(&self) -> Verb {
        match self {
            Self::Connect { .. } => Verb::Connect,
            Self::Publish(_) => Verb::Pub,
            Self::Subscribe { .. } => Verb::Sub,
            Self::Unsubscribe { .. } => Verb::Unsub,
            Self::Settle(settle) => settle.verb,
            Self::Credit { .. } => Verb::Credit,
            Self::Ping { .. } => Verb::Ping,
            Self::Pong => Verb::Pong,
            Self::Manage { verb, .. } | Self::ManagePair { verb, .. } => *verb,
            Self::Get { .. } => Verb::Get,
            Self::Move { .. } => Verb::Move,
            Self::List { .. } => Verb::List,
            Self::Stats { .. } => Verb::Stats,
            Self::Begin { .. } => Verb::Begin,
            Self::Commit { .. } => Verb::Commit,
            Self::Rollback { .. } => Verb::Rollback,
            Self::Admin { .. } => Verb::Admin,
            Self::Quit { .. } => Verb::Quit,
        }
    }

    /// Its options.
    pub fn options(&self) -> Options<'a> {
        match self {
            Self::Publish(publish) => publish.options,
            Self::Settle(settle) => settle.options,
            Self::Pong => Options::EMPTY,
            Self::Connect { options, .. }
            | Self::Subscribe { options, .. }
            | Self::Unsubscribe { options, .. }
            | Self::Credit { options, .. }
            | Self::Ping { options }
            | Self::Manage { options, .. }
            | Self::ManagePair { options, .. }
            | Self::Get { options, .. }
            | Self::Move { options, .. }
            | Self::List { options, .. }
            | Self::Stats { options, .. }
            | Self::Begin { options }
            | Self::Commit { options }
            | Self::Rollback { options }
            | Self::Admin { options, .. }
            | Self::Quit { options } => *options,
        }
    }

    /// The token of `req:`, to be echoed in the reply.
    pub fn req(&self) -> Option<&'a [u8]> {
        self.options().req()
    }
}

/// What LIST lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// A page of a collection, which has the same name as in an admin request.
    Page(Collection),
    /// The overview of the broker.
    Overview,
}

impl Listed {
    /// The list that `word` names.
    pub fn parse(word: &[u8]) -> Option<Self> {
        let name = StrDeserializer::<Error>::new(std::str::from_utf8(word).ok()?);
        let page = Collection::deserialize(name).ok().map(Self::Page);
        page.or((word == b"overview").then_some(Self::Overview))
    }
}

/// A message to publish.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Publish<'a> {
    /// Where to.
    pub destination: Destination<'a>,
    /// All of PUB.
    pub options: Options<'a>,
    /// The body.
    pub body: &'a [u8],
}

/// Deliveries to settle or extend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settle<'a> {
    /// ACK, NACK, REJECT or EXTEND.
    pub verb: Verb,
    /// Set where the line is nothing but one `msg_id:`; the options are then empty.
    pub(crate) single: Option<Handle>,
    /// All of the verb.
    pub options: Options<'a>,
}

impl<'a> Settle<'a> {
    /// The deliveries of `msg_id:`, in the order of the line; none if there is only `upto:`.
    #[inline]
    pub fn handles(&self) -> Handles<'a> {
        Handles::new(self.single, self.options)
    }

    /// The delivery of `upto:`: it and all before it, of the same subscription.
    #[inline]
    pub fn upto(&self) -> Option<Handle> {
        self.options.upto()
    }
}

/// The level a publisher waits for.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Confirm {
    /// In the memory of the server.
    Memory,
    /// Written to the log, not yet synced.
    Written,
    /// Synced; in a cluster, on a quorum.
    Committed,
}

impl Confirm {
    /// The level that `word` names.
    pub fn parse(word: &[u8]) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|level| level.name().as_bytes() == word)
    }

    /// Returns the name that the specification uses.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}
