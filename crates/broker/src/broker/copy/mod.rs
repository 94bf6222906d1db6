//! Copies the store of a stopped broker between data directories and databases.
//!
//! The copy has the same records, snapshot, clock and storage format as its source. Every checksum
//! is verified on the way, and both stores are recovered afterward to compare their states. Only
//! then does the target become a store that a broker opens.

mod source;
mod target;

use crate::limits::{CHUNK_BYTES_MAX, SHARD};
use crate::log::recovery::{self, Replay, Replayed};
use crate::log::skip::Skip;
use crate::log::snapshot;
use crate::stats::history::History;
use courant_engine::Engine;
use courant_storage::tables::{Tables, Waiting};
use courant_storage::{OpenBatch, Store};
use source::Source;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use target::Target;

/// The place of a store.
#[derive(Clone)]
#[non_exhaustive]
pub enum Location {
    /// A data directory.
    Directory(PathBuf),
    /// A database.
    Tables(Arc<dyn Tables>),
}

impl Location {
    /// Returns the database at a URL, as in [`Broker::open_url`](crate::Broker::open_url).
    #[cfg(feature = "sql")]
    pub fn url(url: &str) -> Result<Self, crate::error::OpenError> {
        super::database::driver(url).map(Self::Tables)
    }

    /// Returns the path, or the name of the database without secrets.
    pub fn name(&self) -> String {
        match self {
            Self::Directory(path) => path.display().to_string(),
            Self::Tables(tables) => tables.name(),
        }
    }
}

impl std::fmt::Debug for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Location").field(&self.name()).finish()
    }
}

/// The result of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Copied {
    /// The number of records, including the parts of snapshots.
    pub records: u64,
    /// The size of the records.
    pub bytes: u64,
    /// The hash of the durable state of the copy. After [`copy`], the source has the same one.
    pub state_hash: u64,
}

/// The reason why a store was not copied. The data in the source is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    /// The source is missing, in use, corrupt or part of a cluster.
    #[error("cannot read {name}: {reason}")]
    Source {
        /// The name of the source.
        name: String,
        /// The cause, and a fix if one is known.
        reason: String,
    },
    /// The target is not empty, or could not be written or verified.
    #[error("cannot write to {name}: {reason}")]
    Target {
        /// The name of the target.
        name: String,
        /// The cause, and a fix if one is known.
        reason: String,
    },
}

/// Copies a store to an empty directory or database. This blocks, and locks both while it runs.
///
/// `progress` receives the bytes that have been read and an estimate of the total. An interrupted
/// copy leaves a target that no broker opens, and that the next copy replaces.
pub fn copy(
    from: &Location,
    to: &Location,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Copied, CopyError> {
    transfer(from, to, false, progress)
}

/// Like [`copy`], for a source that was restored from a database dump or a disk snapshot. The copy
/// skips the message IDs that the original broker may have assigned since, as a
/// [restored backup](crate::backup::restore) does.
pub fn copy_restored(
    from: &Location,
    to: &Location,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Copied, CopyError> {
    transfer(from, to, true, progress)
}

fn transfer(
    from: &Location,
    to: &Location,
    skips_ids: bool,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Copied, CopyError> {
    let reading = |reason| CopyError::Source { name: from.name(), reason };
    let writing = |reason| CopyError::Target { name: to.name(), reason };
    let mut source = Source::open(from).map_err(reading)?;
    let mut target = Target::open(to, source.version()).map_err(writing)?;
    let (total, mut records, mut bytes, mut written) = (source.bytes(), 0, 0, Ok(()));
    let mut last_term = 0;
    let read = source.read(&mut |frame| {
        records += 1;
        last_term = frame.term.max(last_term);
        bytes += (FRAME_BYTES + frame.head.len() + frame.body.len()) as u64;
        written = target.push(frame).map(|is_flushed| {
            if is_flushed {
                progress(bytes, total.max(bytes));
            }
        });
        if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    written.map_err(writing)?;
    let facts = read.map_err(reading)?;
    let (mut engine, replayed) = recover(source.store()).map_err(reading)?;
    if skips_ids {
        // The clock was stored when the broker last started, which was before the dump was taken.
        let since_ms = facts.clock.map(|clock| clock.wall_ms);
        let skip = Skip::new(None, replayed.last_seq, last_term.saturating_add(1), since_ms);
        let mut open = OpenBatch::new();
        text(skip).map_err(writing)?.put(&mut open);
        let (batch, mut replay) = (open.seal(), Replay::new(SHARD, CHUNK_BYTES_MAX, replayed));
        for (_, frame) in batch.frames() {
            text(replay.take((&mut engine, &mut History::default()), source.store(), &frame))
                .map_err(reading)?;
            target.push(&frame).map_err(writing)?;
        }
    }
    let state_hash = hash(&engine, source.store()).map_err(reading)?;
    target.finish(&facts, state_hash).map_err(writing)?;
    Ok(Copied { records, bytes, state_hash })
}

/// The approximate size of a frame without its head and its body.
const FRAME_BYTES: usize = 40;

fn recover(store: &dyn Store) -> Result<(Engine, Replayed), String> {
    recovery::replay(store, SHARD, CHUNK_BYTES_MAX).map_err(|error| match store.database() {
        Some(_) => super::database::in_database(store, error).to_string(),
        None => error.to_string(),
    })
}

fn hash(engine: &Engine, store: &dyn Store) -> Result<u64, String> {
    match snapshot::hash(engine, store, SHARD) {
        0 => Err("a part of the snapshot is unreadable. Start a broker on it to repair it".into()),
        hash => Ok(hash),
    }
}

fn text<T>(result: Result<T, impl ToString>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}

/// Describes why a database could not be opened. Only a broker can wait as a standby.
fn not_opened(error: courant_storage::OpenError) -> String {
    match error {
        courant_storage::OpenError::DatabaseInUse => {
            "the database is in use. Stop the broker first".to_owned()
        }
        error => error.to_string(),
    }
}

/// Waits for a lease, but reports an unreachable database at once.
fn unless_down(waiting: Waiting<'_>) -> ControlFlow<()> {
    match waiting {
        Waiting::Outage(_) => ControlFlow::Break(()),
        Waiting::Lease | Waiting::Standby => ControlFlow::Continue(()),
    }
}
