//! The error types, by operation.
//!
//! An error whose message includes its cause does not also return that cause as its source.
//! Otherwise, printing the chain of sources would show it twice.

use bytes::Bytes;
use courant_wire::binary::{Properties, Refused, Retry, WireError};

use crate::publisher::Confirm;

// The numbers of the errors that the client reacts to.
pub(crate) const BAD_JSON: u16 = 106;
pub(crate) const LOCKED_OUT: u16 = 302;
pub(crate) const LOGIN_UNAVAILABLE: u16 = 310;
pub(crate) const LOG_POISONED: u16 = 700;
pub(crate) const CLOSING: u16 = 701;
pub(crate) const NO_LEADER: u16 = 704;
pub(crate) const LEADER_CHANGED: u16 = 705;

/// An error returned by the broker. See `docs/reference/errors.md`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{number} {name}: {sentence}")]
pub struct Refusal {
    /// The error number, which is stable across releases.
    pub number: u16,
    /// The error name, which is stable across releases.
    pub name: String,
    /// A human-readable description.
    pub sentence: String,
    /// Whether a retry can succeed.
    pub retry: Retry,
}

impl Refusal {
    /// Returns true for `too-many-in-flight`, `memory-alarm` and `disk-full`.
    pub(crate) fn is_alarm(&self) -> bool {
        matches!(self.number, 604 | 613 | 703)
    }

    /// Returns true for `queue-full`, `memory-full` and `namespace-quota`.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self.number, 403 | 608 | 612)
    }

    /// Returns true if the broker is short of capacity, is stopping or is changing its leader.
    pub(crate) fn is_trouble(&self) -> bool {
        self.is_alarm()
            || self.is_full()
            || matches!(self.number, LOG_POISONED | CLOSING | NO_LEADER | LEADER_CHANGED)
            || matches!(&*self.name, "too-many-requests" | "shard-unavailable" | "shards-changing")
    }

    pub(crate) fn of(refused: &Refused<'_>) -> Self {
        Self {
            number: refused.number,
            name: refused.name.to_owned(),
            sentence: refused.sentence.to_owned(),
            retry: refused.retry,
        }
    }
}

/// An error that occurred while connecting to the broker.
#[derive(Debug, thiserror::Error, derive_more::From)]
pub enum ConnectError {
    /// An I/O error occurred on the socket.
    #[error("cannot connect: {0}")]
    #[from(std::io::Error)]
    Io(std::io::Error),
    /// TLS could not be set up.
    #[error("cannot set up TLS: {0}")]
    #[from(TlsError)]
    Tls(TlsError),
    /// The broker did not respond in time.
    #[error("timed out waiting for the broker")]
    TimedOut,
    /// The broker rejected the connection.
    #[error("the broker rejected the connection: {0}")]
    Refused(Refusal),
    /// The peer does not speak the binary protocol.
    #[error("the server does not speak Courant's binary protocol; check the address and port")]
    Protocol,
}

impl ConnectError {
    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }
}

/// An error in the TLS setup.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The host in the address is not a valid server name.
    #[error("{0} is not a valid TLS server name")]
    Host(String),
    /// The CA file, or a file of the client certificate, could not be read.
    #[error("{file}: {error}")]
    Ca {
        /// The path of the file.
        file: String,
        /// The underlying error.
        error: std::io::Error,
    },
    /// No trusted CA certificates were found.
    #[error("no trusted CA certificates were found; specify a PEM file that contains one")]
    NoRoots,
    /// An error from rustls.
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// The reason that a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum Lost {
    /// An I/O error occurred on the socket.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The broker closed the connection without giving a reason.
    #[error("the broker closed the connection")]
    Closed,
    /// The broker closed the connection with an error.
    #[error("{0}")]
    Refused(Refusal),
    /// The broker did not respond to a ping.
    #[error("the broker did not respond to a ping")]
    Silent,
    /// The broker sent data that violates the protocol.
    #[error("protocol error from the broker: {0}")]
    Protocol(&'static str),
}

/// A mandatory message that the broker returned as unroutable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message was returned as unroutable: {reason}")]
pub struct Returned {
    /// The reason, as one word.
    pub reason: String,
    /// The payload of the message.
    pub payload: Bytes,
    pub(crate) said: Bytes,
    /// The confirm, which the broker sends even for a returned message.
    pub confirm: Confirm,
}

impl Returned {
    /// Returns the message's properties.
    pub fn properties(&self) -> Properties<'_> {
        Properties::of_server(&self.said).unwrap_or_default()
    }
}

/// An error that occurred while publishing a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The broker rejected the message.
    #[error("{0}")]
    Refused(Refusal),
    /// The message was mandatory and unroutable. This variant contains the returned message.
    #[error("{0}")]
    Returned(Box<Returned>),
    /// The message's properties are invalid.
    #[error("{0}")]
    Property(WireError),
    /// The message's properties exceed 65,535 bytes.
    #[error("the message properties exceed the limit of 65,535 bytes")]
    TooMuchSaid,
    /// The connection ended before the confirm, and the publisher has disabled resending. The
    /// broker may or may not have the message.
    #[error(
        "the connection closed before the confirm arrived; the broker may or may not have the \
         message"
    )]
    Unknown,
    /// The payload exceeds the size limit.
    #[error("the payload exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// The maximum payload size in bytes.
        bytes_max: usize,
    },
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
    /// No confirm arrived within the timeout ([`crate::Options::timeout`]). The client does not
    /// send the message after that.
    #[error(
        "timed out waiting for the confirm; {}",
        if *was_sent { "the outcome is unknown" } else { "the message was not published" }
    )]
    TimedOut {
        /// The message was sent, so the broker may or may not have it.
        was_sent: bool,
    },
}

impl PublishError {
    /// Returns true if the broker may have the message despite this error. Publishing it again can
    /// then cause a duplicate, unless it has a [`crate::NewMessage::dedup_key`].
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Unknown | Self::Closed | Self::TimedOut { was_sent: true })
    }
}

/// An error that occurred while making a request or replying to one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, derive_more::From)]
pub enum ReplyError {
    /// No reply arrived in time. A consumer may still be processing the request.
    #[error("timed out waiting for a reply")]
    TimedOut,
    /// The request or reply could not be published, or was unroutable.
    #[error(transparent)]
    Unsent(#[from] PublishError),
    /// The client could not subscribe to replies.
    #[error("cannot subscribe to replies: {0}")]
    #[from(RequestError)]
    Unsubscribed(RequestError),
    /// The message has no valid reply-to address.
    #[error("cannot reply: the message has no valid reply-to address")]
    NotAsked,
    /// The system's random number generator failed, so the client has no unique reply key.
    #[error("the system's random number generator failed")]
    NoChance,
}

/// An error from a command, claim or subscribe request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The broker rejected the request.
    #[error("{0}")]
    Refused(Refusal),
    /// The connection ended before the response. The request may or may not have taken effect.
    #[error(
        "the connection closed before the response arrived; the request may or may not have taken \
         effect"
    )]
    Unknown,
    /// The request is too large for a line or frame, or contains a line break.
    #[error("the request is too large or contains a line break")]
    Unsayable,
    /// The response exceeds the client's size limit.
    #[error("the response is too large; request fewer items at a time")]
    AnswerTooLarge,
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
    /// No response arrived within the timeout ([`crate::Options::timeout`]).
    #[error("timed out waiting for the broker; the request may or may not have taken effect")]
    TimedOut,
    /// The response to an administration request does not have the expected form.
    #[error("the broker's response has an unexpected form; check that the client is up to date")]
    UnexpectedAnswer,
    /// The key in an administration request is not UTF-8.
    #[error("the key is not valid UTF-8; percent-encode it in a text command instead")]
    KeyNotUtf8,
}

impl RequestError {
    /// Returns the error for a commit that was not sent, because a message of its job has failed.
    pub(crate) fn after_failed_output(error: PublishError) -> Self {
        match error {
            PublishError::Refused(refusal) => Self::Refused(refusal),
            PublishError::Returned(returned) => Self::Refused(Refusal {
                number: 209,
                name: "no-such-binding".to_owned(),
                sentence: format!("cannot ack the job after a failed publish: {returned}"),
                retry: Retry::Never,
            }),
            PublishError::Unknown | PublishError::TimedOut { .. } => Self::Unknown,
            PublishError::Closed => Self::Closed,
            PublishError::Property(_)
            | PublishError::TooMuchSaid
            | PublishError::TooLarge { .. } => Self::Unsayable,
        }
    }
}

/// An error that occurred while acking, nacking or rejecting a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettleError {
    /// The connection that delivered the message has ended. The message will be redelivered with a
    /// new handle.
    #[error(
        "the connection that delivered the message has closed; the message will be redelivered"
    )]
    Stale,
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

/// The reason that a subscription ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndOfSubscription {
    /// The broker canceled the subscription for the given reason.
    #[error("the broker canceled the subscription: {0}")]
    Cancelled(String),
    /// The broker rejected the subscription when the client tried to restore it after a disconnect.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed, or the application ended the subscription.
    #[error("the client is closed")]
    Closed,
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::io::ErrorKind;

    use super::*;
    use crate::publisher::Unconfirmed;

    #[test]
    fn a_cause_is_said_once() {
        let io = || std::io::Error::from(ErrorKind::ConnectionRefused);
        let errors: [Box<dyn Error>; 6] = [
            Box::new(ConnectError::from(io())),
            Box::new(ConnectError::from(TlsError::Host("x y".to_owned()))),
            Box::new(Lost::from(io())),
            Box::new(ReplyError::from(PublishError::Closed)),
            Box::new(ReplyError::from(RequestError::Closed)),
            Box::new(Unconfirmed { number: 0, error: PublishError::Closed }),
        ];
        for error in errors {
            assert!(error.source().is_none(), "{error}");
        }
    }
}
