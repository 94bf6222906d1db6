//! The [`Tables`] trait, which connects the write-ahead log (WAL) to a database.
//!
//! An implementation (a *driver*) stores numbered rows of opaque bytes and one owner row. It has no
//! policy of its own. [`TableStore`](super::TableStore) packs frames into rows, computes and
//! verifies checksums, renews the lease, waits as a standby, retries during an outage, reads ahead,
//! counts the bytes in use and decides what is live.
//!
//! # Data
//!
//! ```text
//! courant_owner (one row)  owner int8 │ epoch int8 │ counter int8 │ version int4 │ state blob
//! courant_wal              segment int4 │ number int4 │ heads blob │ bodies blob
//! ```
//!
//! A [`Row`] holds many frames, typically up to 128 KiB of them. A large frame spans several rows.
//! Rows are inserted once and never updated. They are grouped into *segments* of about 8 to 64
//! MiB, which are created and removed as a whole. A driver may therefore keep each segment in its
//! own table and drop it, or keep all rows in one table with the key [`Row::key`] and delete a
//! range. To compact a sparse segment, the store reads it, commits the live frames to a new
//! segment, and removes the old one. Segment IDs are never reused.
//!
//! The `state` blob holds the list of segments, the origins, the clock and the clean-shutdown flag.
//! It takes about 30 bytes per segment, so its column must allow several megabytes.
//!
//! Every integer fits into the signed SQL type of the same width. Blobs may be empty, and are never
//! NULL. Turn off the compression of blobs where it is slow, as with `SET STORAGE EXTERNAL`.
//!
//! # Fencing
//!
//! [`Tables::commit`] and [`Tables::keep`] change nothing unless the owner row has the given epoch.
//! The check and the write are one atomic step: the owner row stays locked against
//! [`Tables::take`] until the transaction ends (`FOR SHARE` or `LOCK IN SHARE MODE`). Once `take`
//! has returned, every write with an older epoch is therefore either visible or will never happen.
//! A client that freezes during a call must not hold that lock for more than about 10 s, so use a
//! single statement or request, or a server-side idle timeout.
//!
//! # Lost connections
//!
//! A driver **never repeats a call**. If a connection fails or times out, the driver discards it,
//! returns [`TablesError::Unavailable`], and connects again in the next call. Whether the write
//! happened is then unknown, and the store finds out as follows:
//!
//! 1. It calls `take` with its own owner ID. That increments the epoch, which waits for a commit
//!    that is still running and fences one that has yet to arrive. If the ID is no longer in the
//!    owner row, another broker has taken over, and the store stops.
//! 2. It looks for the last row of the commit with [`Tables::heads`], and commits the rows again
//!    with the new epoch if that row is missing.
//!
//! The store repeats this until `outage_max` has passed. A driver may replace an idle connection
//! before it sends anything. It must verify the sync settings of [`Tables::prepare`] on every new
//! connection that writes.
//!
//! # Threads
//!
//! Calls block, and never come from a thread of an async runtime, although the driver may be
//! *dropped* on one. They come from several threads at once, in four groups that must not wait for
//! each other's connections:
//!
//! | Group | Methods |
//! | --- | --- |
//! | Lease | `prepare`, `owner`, `take`, `renew`, `release` |
//! | Write | `commit`, `keep`, `create` |
//! | Read | `read`, `heads` |
//! | Cleanup | `remove` |
//!
//! Calls within a group may be serialized. A database with only a single writer may serialize
//! all writes, provided that `renew` gets its turn and reads do not wait. Every call must time out:
//! after about 5 s for connecting, and about 10 s plus 1 s per MiB for a statement.
//!
//! # Testing a driver
//!
//! With the `testing` feature, `courant_storage::tables::suite::run_all` checks this contract and
//! then runs the storage suite on a `TableStore`. For each of about 20 cases it calls `fresh`,
//! which empties or creates a database and returns a function that makes new clients for it:
//!
//! ```text
//! courant_storage::tables::suite::run_all(&|| {
//!     let url = server.empty_database();
//!     Box::new(move || Ok(Arc::new(MyTables::new(&url)) as Arc<dyn Tables>))
//! })?; // fn(&dyn Fn() -> suite::Connect) -> Result<(), courant_storage::suite::Failure>
//! // type Connect = Box<dyn Fn() -> Result<Arc<dyn Tables>, String>>
//! ```

use std::ops::RangeInclusive;

/// The largest size of [`Row::heads`], and also of [`Row::bodies`].
pub const BLOB_BYTES_MAX: usize = 1 << 20;

/// The highest segment ID and the highest row number.
pub const NUMBER_MAX: u32 = 0x7fff_ffff;

/// One row of a segment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Row {
    /// The position in its segment, from 0 to [`NUMBER_MAX`].
    pub number: u32,
    /// The bytes that recovery reads.
    pub heads: Vec<u8>,
    /// The message bodies, which recovery skips.
    pub bodies: Vec<u8>,
}

impl Row {
    /// Returns a primary key for a table that holds all segments. Keys sort by segment and then by
    /// number, and the low 32 bits are the number.
    #[must_use]
    pub fn key(segment: u32, number: u32) -> i64 {
        i64::from(segment) << 32 | i64::from(number)
    }
}

/// The owner row. In a new database, all numbers are 0 and `state` is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Owner {
    /// The random ID of the store that owns the database, or 0 if there is none.
    pub owner: u64,
    /// Incremented by [`Tables::take`] and [`Tables::release`].
    pub epoch: u64,
    /// Incremented by [`Tables::renew`].
    pub counter: u64,
    /// The storage format that is needed to read the rows. The store raises it before it commits a
    /// frame of a newer format, and rejects a database whose format it does not know.
    pub version: u32,
    /// The bytes of the last [`Tables::keep`].
    pub state: Vec<u8>,
}

/// The reason why a call failed. The text is shown to the operator. It names the cause and, if
/// possible, a fix, and it never contains a password or a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TablesError {
    /// The call may succeed later, and a write may or may not have happened. Examples are a failed
    /// or lost connection, a timeout, a deadlock, a lock held by a dump, a server that is starting,
    /// stopping or read-only, a full database, and a password or privilege that has stopped
    /// working.
    #[error("{0}")]
    Unavailable(String),
    /// The owner row has another epoch or owner, and nothing was written.
    #[error("another broker has taken over the database")]
    Fenced,
    /// Trying again does not help. Examples are a wrong password or a missing privilege at startup,
    /// a missing table, an unsafe sync setting, a newer table layout and a duplicate key.
    #[error("{0}")]
    Failed(String),
}

/// How the error of [`Tables::prepare`] starts if the tables are missing and may not be created.
pub const NO_TABLES: &str = "the database has no Courant tables";

/// A database that stores the WAL. See the [module documentation](self) for the rules.
///
/// A write that returns `Ok` is durable, and every later call on any connection sees it.
pub trait Tables: Send + Sync {
    /// Returns the name of the database for logs and errors, such as its URL without secrets.
    fn name(&self) -> String;

    /// Connects, verifies that the database syncs its commits, and verifies the table layout.
    ///
    /// If `migrate` is true, it first creates missing tables and a missing owner row. It must leave
    /// existing data unchanged, because another broker may be running or preparing at the same
    /// time. The store calls this before any other method except `name`.
    fn prepare(&self, migrate: bool) -> Result<(), TablesError>;

    /// Describes risky settings of the database, each with a fix. The broker logs them at startup.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Reads the owner row.
    fn owner(&self) -> Result<Owner, TablesError>;

    /// Returns true if the process of the current owner has certainly ended, so that the store need
    /// not wait 10 s for its lease to expire. A connection that has closed is no proof of that.
    ///
    /// With a local file, every client can hold a shared file lock from before `take` until
    /// `release` or its drop, and this method tests whether an exclusive lock is available.
    fn owner_is_gone(&self) -> bool {
        false
    }

    /// Makes `owner` the owner, and returns the row as this call has left it.
    ///
    /// `seen` is the epoch and the counter from an earlier [`Tables::owner`]. Without it, only the
    /// first condition applies. Returns [`TablesError::Fenced`] if no row matches.
    ///
    /// ```sql
    /// UPDATE courant_owner SET owner = :owner, epoch = epoch + 1
    /// WHERE owner = :owner OR (epoch = :seen_epoch AND counter = :seen_counter)
    /// ```
    fn take(&self, owner: u64, seen: Option<(u64, u64)>) -> Result<Owner, TablesError>;

    /// Shows that the owner is alive. The store calls it every second. Returns
    /// [`TablesError::Fenced`] if no row matches.
    ///
    /// ```sql
    /// UPDATE courant_owner SET counter = counter + 1 WHERE owner = :owner
    /// ```
    fn renew(&self, owner: u64) -> Result<(), TablesError>;

    /// Gives up the database, so that the next broker starts at once. Returns `Ok` even if no row
    /// matches.
    ///
    /// ```sql
    /// UPDATE courant_owner SET owner = 0, epoch = epoch + 1 WHERE owner = :owner
    /// ```
    fn release(&self, owner: u64) -> Result<(), TablesError>;

    /// Stores the format version and the state, which includes the origins, the clock and the
    /// clean-shutdown flag. Returns [`TablesError::Fenced`] if no row matches. The state differs in
    /// every call, so a matching row is always changed.
    ///
    /// ```sql
    /// UPDATE courant_owner SET version = :version, state = :state WHERE epoch = :epoch
    /// ```
    fn keep(&self, epoch: u64, version: u32, state: &[u8]) -> Result<(), TablesError>;

    /// Creates the table of a segment unless it exists. The store calls this before the first
    /// commit to the segment, right after a successful `keep`. A driver with a single table needs
    /// nothing here.
    fn create(&self, segment: u32) -> Result<(), TablesError> {
        let _ = segment;
        Ok(())
    }

    /// Inserts all of `rows` into a segment, or none of them. Returns [`TablesError::Fenced`] if
    /// the owner row has another epoch.
    ///
    /// There is at least one row, and the numbers are consecutive and new. A commit typically has
    /// 1 to 20 rows, but it can exceed 100 MiB. A driver with a packet limit splits it into several
    /// statements of one transaction.
    fn commit(&self, epoch: u64, segment: u32, rows: &[Row]) -> Result<(), TablesError>;

    /// Returns the rows of a segment whose numbers are in the range, in ascending order.
    ///
    /// Rows that do not exist are left out, and a segment that does not exist has no rows. The
    /// store chooses ranges of a few MiB, or of one large frame, so no pagination is needed.
    fn read(&self, segment: u32, numbers: RangeInclusive<u32>) -> Result<Vec<Row>, TablesError>;

    /// Works like [`Tables::read`], but leaves [`Row::bodies`] empty and does not fetch it.
    fn heads(&self, segment: u32, numbers: RangeInclusive<u32>) -> Result<Vec<Row>, TablesError>;

    /// Removes a segment by dropping its table or deleting its range of keys. Returns `Ok` if it
    /// does not exist.
    ///
    /// This needs no fencing and need not be atomic, because the stored state already lists the
    /// segment as garbage. If a dump has locked the table, wait for at most about 100 ms and return
    /// [`TablesError::Unavailable`]. The store tries again later.
    fn remove(&self, segment: u32) -> Result<(), TablesError>;
}
