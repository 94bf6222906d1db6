//! Errors of opening and closing. Everything in between is a [`Refusal`](crate::Refusal).

use courant_engine::Refusal;
use std::fmt;
use thiserror::Error;

/// A folder was not opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The calling thread has no tokio runtime.
    #[error(
        "this thread has no tokio runtime, which a broker needs: call this within \
         `#[tokio::main]`, or after `let _guard = runtime.enter();`"
    )]
    NoRuntime,
    /// The system gives no random bytes.
    #[error("the system gives no random bytes")]
    Randomness,
    /// The folder could not be made or opened.
    #[error("the folder cannot be used: {0}")]
    Folder(#[source] std::io::Error),
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] courant_storage::OpenError),
    /// The log could not be read through.
    #[error(transparent)]
    Scan(#[from] courant_storage::ScanError),
    /// The log thread could not be started.
    #[error(transparent)]
    Start(#[from] courant_storage::StartError),
    /// A record is not understood: a newer version wrote it, or this one has a bug.
    #[error("record {seq} of kind {kind:#04x} is not understood: {cause}")]
    Record {
        /// The record's number.
        seq: u64,
        /// The record's kind.
        kind: u8,
        /// What is wrong with it.
        cause: CodecError,
    },
    /// The last snapshot, or a part of a queue that a record needs, could not be read.
    #[error(
        "the snapshot cannot be read: {0}. Restore the folder from a backup, or set the damage \
         aside with `courant check DIR --quarantine`"
    )]
    Snapshot(#[source] courant_storage::ReadError),
    /// What stands where the snapshot's root should be is no part of it.
    #[error("the snapshot that begins at {seq} of the state lane has a part that is none")]
    Root {
        /// Where the root begins.
        seq: u64,
    },
    /// The log says that every number that a message can have was given.
    #[error("the log says that no numbers for messages are left: restore the folder from a backup")]
    Numbers,
    /// The snapshot is in a form that is not read any more.
    #[error("the snapshot is not understood: {}", courant_engine::OUTDATED)]
    Outdated,
    /// The snapshot's root is not understood.
    #[error(transparent)]
    Restore(#[from] courant_engine::RestoreError),
    /// The first record could not be committed.
    #[error("the log does not take the opening's record")]
    Begin,
    /// A thread could not be started.
    #[error("a thread could not be started: {0}")]
    Thread(#[from] std::io::Error),
}

/// A broker did not close cleanly.
#[derive(Debug, Error)]
pub enum CloseError {
    /// The log could not be sealed.
    #[error(transparent)]
    Log(#[from] courant_storage::CloseError),
}

/// Why bytes are not a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum CodecError {
    /// The kind is unknown.
    #[error("unknown kind; use the version that wrote it")]
    Kind,
    /// The version is newer than this program.
    #[error("unknown version; use the version that wrote it")]
    Version,
    /// The version is one that commit 2a4f856 still read.
    #[error("{}", courant_engine::OUTDATED)]
    Outdated,
    /// The length does not fit the kind.
    #[error("wrong length")]
    Length,
    /// A field has a value that its kind does not have.
    #[error("wrong value")]
    Value,
}

/// Why something was not done, and what it was about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The reason.
    pub refusal: Refusal,
    /// Reason and remedy, with the names that they are about.
    pub sentence: String,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.refusal.number(), self.refusal.name(), self.sentence)
    }
}

impl std::error::Error for Refused {}

impl Refused {
    /// Returns the error for a user who has no permission at all in a namespace.
    pub fn namespace_denied(user: &str, namespace: &str) -> Self {
        let sentence = format!(
            "user {user:?} has no permission in namespace {namespace:?}; use another namespace, or \
             give the user a role for this one"
        );
        Self { refusal: Refusal::NotAllowed, sentence }
    }

    /// A refusal about something that can be named.
    pub fn about(refusal: Refusal, subject: &str) -> Self {
        Self { refusal, sentence: refusal.explain(subject) }
    }
}
