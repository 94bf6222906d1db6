//! The errors of an invalid command, one variant per cause. The adapter maps them to catalog
//! errors.

use super::option::Key;
use super::verb::Verb;
use crate::excerpt::Excerpt;

/// The reason why a command is invalid. It is small, `Copy`, and contains only printable text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// No line end within the limit. Framing is lost.
    #[error("the line is longer than {bytes_max} bytes")]
    LineTooLong {
        /// The limit.
        bytes_max: usize,
    },
    /// PUB without a size at its end. Framing is lost.
    #[error("PUB must end with the body size in bytes, as in: PUB queue:orders 5")]
    MissingSize,
    /// The last word of PUB is not a number. Framing is lost.
    #[error("the body size must be a decimal number, not \"{word}\"")]
    SizeNotNumber {
        /// The invalid value.
        word: Excerpt,
    },
    /// The size is above the limit. Framing is lost.
    #[error("body size {bytes} exceeds the limit of {bytes_max} bytes")]
    BodyTooLarge {
        /// The size on the line; `u64::MAX` if it is larger still.
        bytes: u64,
        /// The limit.
        bytes_max: usize,
    },
    /// No line end after the body. Framing is lost.
    #[error("the body is not followed by a newline; check that its size in bytes is {bytes}")]
    BodyUnterminated {
        /// The size on the line.
        bytes: usize,
    },
    /// The first word is not a known command.
    #[error("unknown command \"{verb}\"")]
    UnknownVerb {
        /// The invalid value.
        verb: Excerpt,
    },
    /// The command needs a destination, or a second one.
    #[error("{verb} needs a destination, such as queue:orders or topic:events")]
    MissingDestination {
        /// The command.
        verb: Verb,
    },
    /// The destination is not `queue:`, `topic:` or `exchange:` and a name.
    #[error("\"{word}\" is not a valid destination; use queue:NAME, topic:NAME or exchange:NAME")]
    BadDestination {
        /// The invalid value.
        word: Excerpt,
    },
    /// LIST has a missing or unknown list name.
    #[error(
        "LIST needs the name of a list, such as queues, exchanges, bindings, subscriptions, \
         sessions, workers or namespaces, not \"{word}\""
    )]
    UnknownList {
        /// The invalid word, which may be empty.
        word: Excerpt,
    },
    /// A word that is neither `key:value` nor anything else this command takes.
    #[error("{verb} does not take \"{word}\"; options are written key:value")]
    UnexpectedWord {
        /// The command.
        verb: Verb,
        /// The invalid value.
        word: Excerpt,
    },
    /// An option that this command does not support.
    #[error("{verb} has no option \"{key}\"")]
    UnknownOption {
        /// The command.
        verb: Verb,
        /// The word before the colon.
        key: Excerpt,
    },
    /// An option that may be given once was given twice.
    #[error("the option {key} is given twice")]
    RepeatedOption {
        /// The option.
        key: Key,
    },
    /// The value of an option is invalid.
    #[error("{key}:{value} is not valid: {key} takes {wants}")]
    BadValue {
        /// The option.
        key: Key,
        /// The invalid value.
        value: Excerpt,
        /// A description of the valid values.
        wants: &'static str,
    },
    /// A required option is missing.
    #[error("{verb} needs the option {key}")]
    MissingOption {
        /// The command.
        verb: Verb,
        /// The option.
        key: Key,
    },
    /// Two options, or an option and a kind of destination, that exclude each other.
    #[error("{verb}: the option {key} cannot be used with {other}")]
    Conflict {
        /// The command.
        verb: Verb,
        /// The option.
        key: Key,
        /// The option or destination that it conflicts with.
        other: &'static str,
    },
    /// More headers than allowed.
    #[error("the number of message headers exceeds the limit of {headers_max}")]
    TooManyHeaders {
        /// The limit.
        headers_max: usize,
    },
    /// The total size of the headers exceeds the limit.
    #[error("the message headers exceed the limit of {bytes_max} bytes")]
    HeadersTooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// A `%` without two hexadecimal digits.
    #[error("invalid escape in \"{word}\": % must be followed by two hexadecimal digits")]
    BadEscape {
        /// The word.
        word: Excerpt,
    },
    /// The options are not valid UTF-8.
    #[error("a command must be valid UTF-8; write other bytes as %XX")]
    NotUtf8,
    /// A control character among the options.
    #[error("a command must not contain control characters; write them as %XX")]
    ControlCharacter,
    /// CONNECT is not followed by a JSON object.
    #[error("CONNECT takes a JSON object, as in: CONNECT {{\"version\":\"1.0\"}}")]
    ConnectNotJson,
}

impl WireError {
    /// Returns true if it is no longer known where the next command begins, so that the connection
    /// has to close.
    pub fn loses_framing(&self) -> bool {
        matches!(
            self,
            Self::LineTooLong { .. }
                | Self::MissingSize
                | Self::SizeNotNumber { .. }
                | Self::BodyTooLarge { .. }
                | Self::BodyUnterminated { .. }
        )
    }
}
