//! Errors from opening and closing a broker. Other operations fail with a
//! [`Refusal`](crate::Refusal).

use courant_engine::Refusal;
use courant_engine::limits::TOPOLOGY_MEMORY;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub(crate) const TOPOLOGY_FULL: &str = "there is no memory for new queues, exchanges, bindings or \
    MQTT sessions, so they are rejected: remove unused ones, or give the broker more memory";

/// The reason why a broker could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The calling thread has no tokio runtime.
    #[error(
        "a broker needs a tokio runtime, and this thread has none. Call this within \
         `#[tokio::main]`, or after `let _guard = runtime.enter();`"
    )]
    NoRuntime,
    /// The operating system did not provide random bytes.
    #[error("cannot get random bytes from the operating system")]
    Randomness,
    /// The data directory could not be created or opened.
    #[error("cannot open the data directory: {0}")]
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
    #[error("cannot decode record {seq} of type {kind:#04x}: {cause}")]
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
        "cannot read the snapshot: {0}. Restore the data directory from a backup, or quarantine \
         the corrupt data with `courant check DIR --quarantine`"
    )]
    Snapshot(#[source] courant_storage::ReadError),
    /// A frame at the position of the snapshot's root does not belong to the root.
    #[error(
        "the snapshot at position {seq} of the state lane contains an invalid part. Run `courant \
         check` on the data directory"
    )]
    Root {
        /// The sequence number at which the root starts.
        seq: u64,
    },
    /// The WAL indicates that all message sequence numbers have been used.
    #[error(
        "the write-ahead log has no message sequence numbers left. Restore the data directory \
         from a backup"
    )]
    Numbers,
    /// The snapshot has an old format that is no longer supported.
    #[error("cannot decode the snapshot: {}", courant_engine::OUTDATED)]
    Outdated,
    /// The snapshot's root could not be decoded.
    #[error(transparent)]
    Restore(#[from] courant_engine::RestoreError),
    /// The first record of this run could not be committed.
    #[error(
        "cannot write the startup record to the write-ahead log. Check that the disk is writable \
         and has free space"
    )]
    Begin,
    /// The data directory belongs to a member of a cluster.
    #[error(
        "the directory belongs to a cluster member. Start it with its cluster settings. If the \
         cluster is lost for good, `courant cluster recover` makes the directory standalone"
    )]
    ClusterMember,
    /// A cluster member cannot use its snapshot, and needs a copy from another node.
    #[error("a part of the snapshot is corrupt")]
    CorruptSnapshot,
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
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
    #[error("unknown record type. Use the version of Courant that wrote it")]
    Kind,
    /// The record's version is newer than this program supports.
    #[error("unknown record version. Use the version of Courant that wrote it")]
    Version,
    /// The record's version is no longer supported. Commit 2a4f856 can still read it.
    #[error("{}", courant_engine::OUTDATED)]
    Outdated,
    /// The length is invalid for the record type.
    #[error("invalid length")]
    Length,
    /// A field has a value that is invalid for the record type.
    #[error("invalid value")]
    Value,
}

/// An error together with a message that names the affected object.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{} {}: {sentence}", .refusal.number(), .refusal.name())]
#[serde(from = "ReceivedError")]
pub struct Refused {
    /// The error from the catalog.
    pub refusal: Refusal,
    /// A message that gives the cause and the fix, including the relevant names.
    pub sentence: String,
}

/// A [`Refused`] from another node, whose catalog may have more errors.
#[derive(Deserialize)]
struct ReceivedError {
    refusal: u16,
    sentence: String,
}

impl From<ReceivedError> for Refused {
    fn from(ReceivedError { refusal: number, sentence }: ReceivedError) -> Self {
        let refusal = Refusal::closest_to(number);
        if refusal.number() == number {
            return Self { refusal, sentence };
        }
        Self::new(refusal, format!("a newer node returned error {number}: {sentence}"))
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self::about(refusal, "")
    }
}

impl From<courant_wire::NameError> for Refused {
    fn from(error: courant_wire::NameError) -> Self {
        Self::new(Refusal::BadName, error.to_string())
    }
}

impl Refused {
    /// Returns the error for a user who has no permission at all in a namespace.
    pub fn namespace_denied(user: &str, namespace: &str) -> Self {
        let sentence = format!(
            "cannot use namespace {namespace:?}: user {user:?} has no permission in it. Use \
             another namespace, or give the user a role for this one."
        );
        Self { refusal: Refusal::NotAllowed, sentence }
    }

    /// Returns an error with its own message, for a case that the catalog's message does not fit.
    pub fn new(refusal: Refusal, message: impl Into<String>) -> Self {
        Self { refusal, sentence: message.into() }
    }

    /// Returns the error for an option or a command that is not valid where it is used.
    pub fn bad_option(message: impl Into<String>) -> Self {
        Self::new(Refusal::BadOption, message)
    }

    /// Returns an error whose message names `subject`.
    pub fn about(refusal: Refusal, subject: &str) -> Self {
        Self { refusal, sentence: refusal.explain(subject) }
    }

    /// Returns the error for the limit that [`Session::used_up`](crate::Session::used_up) names.
    pub fn of_quota(used_up: Option<&str>) -> Self {
        match used_up {
            Some(TOPOLOGY_MEMORY) => Self::new(Refusal::NamespaceQuota, TOPOLOGY_FULL),
            quota => Self::about(Refusal::NamespaceQuota, quota.unwrap_or("names")),
        }
    }
}
