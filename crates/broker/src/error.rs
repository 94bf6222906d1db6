//! Errors from opening and closing a broker. Other operations fail with a
//! [`Refusal`](crate::Refusal).

use courant_engine::Refusal;
use std::fmt;
use thiserror::Error;

/// The reason why a broker could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The calling thread has no tokio runtime.
    #[error(
        "this thread has no tokio runtime, which a broker needs: call this within \
         `#[tokio::main]`, or after `let _guard = runtime.enter();`"
    )]
    NoRuntime,
    /// The operating system did not provide random bytes.
    #[error("the system gives no random bytes")]
    Randomness,
    /// The data directory could not be created or opened.
    #[error("the folder cannot be used: {0}")]
    Folder(#[source] std::io::Error),
    /// The write-ahead log (WAL) could not be opened.
    #[error(transparent)]
    Log(#[from] courant_storage::OpenError),
    /// The WAL could not be read to its end.
    #[error(transparent)]
    Scan(#[from] courant_storage::ScanError),
    /// The WAL thread could not be started.
    #[error(transparent)]
    Start(#[from] courant_storage::StartError),
    /// A record could not be decoded. Either a newer version wrote it, or this version has a bug.
    #[error("record {seq} of kind {kind:#04x} is not understood: {cause}")]
    Record {
        /// The record's sequence number.
        seq: u64,
        /// The record's type.
        kind: u8,
        /// The reason why decoding failed.
        cause: CodecError,
    },
    /// The latest snapshot, or a queue chunk that a record refers to, could not be read.
    #[error(
        "the snapshot cannot be read: {0}. Restore the folder from a backup, or set the damage \
         aside with `courant check DIR --quarantine`"
    )]
    Snapshot(#[source] courant_storage::ReadError),
    /// A frame at the position of the snapshot's root does not belong to the root.
    #[error("the snapshot that begins at {seq} of the state lane has a part that is none")]
    Root {
        /// The sequence number at which the root starts.
        seq: u64,
    },
    /// The WAL indicates that all message sequence numbers have been used.
    #[error("the log says that no numbers for messages are left: restore the folder from a backup")]
    Numbers,
    /// The snapshot has an old format that is no longer supported.
    #[error("the snapshot is not understood: {}", courant_engine::OUTDATED)]
    Outdated,
    /// The snapshot's root could not be decoded.
    #[error(transparent)]
    Restore(#[from] courant_engine::RestoreError),
    /// The first record of this run could not be committed.
    #[error("the log does not take the opening's record")]
    Begin,
    /// A thread could not be started.
    #[error("a thread could not be started: {0}")]
    Thread(#[from] std::io::Error),
}

/// The reason why a broker did not close cleanly.
#[derive(Debug, Error)]
pub enum CloseError {
    /// The write-ahead log could not be sealed.
    #[error(transparent)]
    Log(#[from] courant_storage::CloseError),
}

/// The reason why a record could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum CodecError {
    /// The record type is unknown.
    #[error("unknown kind; use the version that wrote it")]
    Kind,
    /// The record's version is newer than this program supports.
    #[error("unknown version; use the version that wrote it")]
    Version,
    /// The record's version is no longer supported. Commit 2a4f856 can still read it.
    #[error("{}", courant_engine::OUTDATED)]
    Outdated,
    /// The length is invalid for the record type.
    #[error("wrong length")]
    Length,
    /// A field has a value that is invalid for the record type.
    #[error("wrong value")]
    Value,
}

/// An error together with a message that names the affected object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The error from the catalog.
    pub refusal: Refusal,
    /// A message that gives the cause and the fix, including the relevant names.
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

    /// Returns an error whose message names `subject`.
    pub fn about(refusal: Refusal, subject: &str) -> Self {
        Self { refusal, sentence: refusal.explain(subject) }
    }
}
