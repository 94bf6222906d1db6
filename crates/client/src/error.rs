//! What can go wrong, by operation.
//!
//! An error whose sentence has its cause in it does not give that as its source, too: who prints
//! the chain of sources would say it twice.

use bytes::Bytes;
use courant_wire::binary::{Properties, Refused, Retry, WireError};

use crate::publisher::Confirm;

/// What the broker refused, and why: see `docs/reference/errors.md`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{number} {name}: {sentence}")]
pub struct Refusal {
    /// The stable number.
    pub number: u16,
    /// The stable name.
    pub name: String,
    /// For people.
    pub sentence: String,
    /// Whether asking again can help.
    pub retry: Retry,
}

impl Refusal {
    pub(crate) fn of(refused: &Refused<'_>) -> Self {
        Self {
            number: refused.number,
            name: refused.name.to_owned(),
            sentence: refused.sentence.to_owned(),
            retry: refused.retry,
        }
    }
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The socket.
    #[error("no connection: {0}")]
    Io(std::io::Error),
    /// TLS cannot be set up.
    #[error("TLS cannot be set up: {0}")]
    Tls(TlsError),
    /// It took too long.
    #[error("the broker did not answer in time")]
    TimedOut,
    /// The broker does not let it in.
    #[error("the broker refused the connection: {0}")]
    Refused(Refusal),
    /// What answered is no broker of this protocol.
    #[error("the other end does not speak the binary protocol")]
    Protocol,
}

impl From<std::io::Error> for ConnectError {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<TlsError> for ConnectError {
    fn from(error: TlsError) -> Self {
        Self::Tls(error)
    }
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The host of the address.
    #[error("{0} is no name that a certificate could have")]
    Host(String),
    /// The file of what to trust.
    #[error("{file}: {error}")]
    Ca {
        /// The file.
        file: String,
        /// What is wrong with it.
        error: std::io::Error,
    },
    /// There is nothing to trust.
    #[error("there is no certificate in PEM to trust; name a file")]
    NoRoots,
    /// What rustls says.
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum Lost {
    /// The socket.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The broker closed it, without a word.
    #[error("the broker closed it")]
    Closed,
    /// The broker closed it, and said why.
    #[error("{0}")]
    Refused(Refusal),
    /// It was asked and did not answer.
    #[error("the broker said nothing for too long")]
    Silent,
    /// The broker sent what is not of this protocol.
    #[error("the broker sent what cannot be understood: {0}")]
    Protocol(&'static str),
}

/// A mandatory message that reached nobody, as it came back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message reached nobody: {reason}")]
pub struct Returned {
    /// Why, in a word.
    pub reason: String,
    /// What was published.
    pub payload: Bytes,
    pub(crate) said: Bytes,
    /// What the broker said of it all the same.
    pub confirm: Confirm,
}

impl Returned {
    /// Its properties.
    pub fn properties(&self) -> Properties<'_> {
        Properties::of_server(&self.said).unwrap_or_default()
    }
}

/// Why a message was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The broker refused it.
    #[error("{0}")]
    Refused(Refusal),
    /// It is mandatory, and reached nobody. It is in here.
    #[error("{0}")]
    Returned(Box<Returned>),
    /// Its properties are not valid.
    #[error("{0}")]
    Property(WireError),
    /// Its properties are too large.
    #[error("the properties of a message have at most 65,535 bytes")]
    TooMuchSaid,
    /// The connection ended before the confirm, and it is not sent again as the publisher asked.
    /// The broker may have it.
    #[error("the connection ended before the confirm")]
    Unknown,
    /// It is larger than the broker takes.
    #[error("a payload has at most {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

/// Why there is no reply, or why there can be none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// None came in time. Whoever got the request may still be at it.
    #[error("no reply came in time")]
    TimedOut,
    /// The request, or the reply, did not reach anybody.
    #[error(transparent)]
    Unsent(#[from] PublishError),
    /// There can be no subscription to replies.
    #[error("there can be no replies: {0}")]
    Unsubscribed(RequestError),
    /// The message does not say where a reply should go.
    #[error("the message asks for no reply")]
    NotAsked,
    /// Nothing tells this client from others.
    #[error("the system gives no random numbers")]
    NoChance,
}

impl From<RequestError> for ReplyError {
    fn from(error: RequestError) -> Self {
        Self::Unsubscribed(error)
    }
}

/// Why a command, a claim or a subscription was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The broker refused it.
    #[error("{0}")]
    Refused(Refusal),
    /// The connection ended before the answer. It may have been carried out.
    #[error("the connection ended before the answer")]
    Unknown,
    /// It does not fit on a line or into a frame, or has a line end in it.
    #[error("it cannot be said in a frame")]
    Unsayable,
    /// The answer is larger than the client keeps.
    #[error("the answer is too large; ask for less at a time")]
    AnswerTooLarge,
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

/// Why a message was not settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettleError {
    /// The connection that it came over has ended: it comes again, with another handle.
    #[error("the message came over a connection that has ended; it comes again")]
    Stale,
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

/// Why no message of a subscription follows.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndOfSubscription {
    /// The broker ended it.
    #[error("the broker ended the subscription: {0}")]
    Cancelled(String),
    /// It was refused when it was made again after a disconnect.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed.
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
