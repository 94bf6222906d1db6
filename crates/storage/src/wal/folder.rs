//! The first phase of recovery, which determines which files exist and which of them are needed. It
//! does not read batches.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use crate::clock_file;
use crate::disk::{Disk, read_full};
use crate::error::OpenError;
use crate::limits::SECTOR_BYTES;
use crate::wal::chain::BatchHeader;
use crate::wal::checkpoint::{self, CheckpointFile};
use crate::wal::manifest::{self, Manifest};
use crate::wal::segment::{self, FILE_SUFFIX, HeaderFault, Segment, SegmentHeader};
use crate::wal::{reserve, summary};

/// The lock file of the data directory.
pub(crate) const LOCK_NAME: &str = "lock";

/// Converts an I/O error into an error for opening the directory.
pub(crate) fn failed(what: &'static str, file: &str) -> impl Fn(io::Error) -> OpenError + Copy {
    move |source| match source.kind() {
        io::ErrorKind::NotFound => OpenError::Missing { file: file.to_owned() },
        _ => OpenError::Io { what, file: file.to_owned(), source },
    }
}

/// Returns the error for a corrupt file.
pub(crate) fn rotten(file: &str, offset: u64, what: &'static str) -> OpenError {
    OpenError::Rotten { file: file.to_owned(), offset, what }
}

/// The subdirectory in which a cluster member keeps its identity and its Raft log.
pub const CLUSTER_DIRECTORY: &str = "raft";

/// Returns true if a file of this name holds data of the WAL. The lock file does not.
#[must_use]
pub fn is_wal_file(name: &str) -> bool {
    [checkpoint::NAME, manifest::NEW_NAME, reserve::NAME, clock_file::NAME].contains(&name)
        || manifest::NAMES.contains(&name)
        || name.ends_with(FILE_SUFFIX)
        || name.ends_with(summary::SUFFIX)
}

/// Rejects a directory that has unknown files and no manifest.
pub(crate) fn refuse_foreign(names: &[String]) -> Result<(), OpenError> {
    // A new volume has `lost+found`. A cluster node keeps its other shards in `shards`.
    let others = [LOCK_NAME, CLUSTER_DIRECTORY, "lost+found", "shards"];
    // A node can fetch the keys of an identity provider before its cluster has formed.
    let is_ours = |name: &&String| {
        is_wal_file(name) || others.contains(&name.as_str()) || name.starts_with("jwt-keys-")
    };
    let foreign = names.iter().find(|name| !is_ours(name));
    foreign.map_or(Ok(()), |file| Err(OpenError::Foreign { file: file.clone() }))
}

/// Opens the checkpoint of a directory that has a manifest.
pub(crate) fn open_checkpoint(disk: &dyn Disk) -> Result<CheckpointFile, OpenError> {
    let name = checkpoint::NAME;
    let file = disk.open(name).map_err(failed("opening", name))?;
    let opened = CheckpointFile::open(file).map_err(failed("reading", name))?;
    opened.ok_or_else(|| rotten(name, 0, "invalid checkpoint"))
}

/// Opens a segment that the manifest lists, and reads only its header.
pub(crate) fn open_segment(
    disk: &Arc<dyn Disk>,
    entry: &manifest::Entry,
) -> Result<Arc<Segment>, OpenError> {
    let name = &entry.name;
    let file = disk.open_log(name).map_err(failed("opening", name))?;
    let mut sector = [0; SECTOR_BYTES];
    let read = read_full(&*file, &mut sector, 0).map_err(failed("reading", name))?;
    if read < SECTOR_BYTES {
        return Err(rotten(name, read as u64, "invalid segment header"));
    }
    let (header, _) = SegmentHeader::decode(&sector).map_err(|fault| match fault {
        HeaderFault::Newer(found) => OpenError::Newer { found, known: manifest::FORMAT_VERSION },
        HeaderFault::Rotten => rotten(name, 0, "invalid segment header"),
    })?;
    if (header.id, header.generation) != (entry.id, entry.generation) {
        return Err(rotten(name, 0, "header of a different segment"));
    }
    let segment = Segment::new(disk, &header, name.as_str().into());
    segment.state_size(file.len().map_err(failed("reading", name))?);
    Ok(Arc::new(segment.standing_for(entry.last)))
}

/// Returns the files that a crash left behind: segments that were not yet listed or no longer
/// listed. A segment above all listed ones must be empty, or else the manifest is wrong.
pub(crate) fn leftovers<'a>(
    disk: &dyn Disk,
    manifest: &Manifest,
    names: &'a [String],
) -> Result<Vec<&'a str>, OpenError> {
    let listed_to = manifest.segments.last().map_or(0, |entry| entry.last);
    let listed = |entry: &manifest::Entry| [entry.name.clone(), summary::name_beside(&entry.name)];
    let listed: HashSet<String> = manifest.segments.iter().flat_map(listed).collect();
    let mut leftovers = Vec::new();
    for name in names.iter().filter(|name| !listed.contains(*name)) {
        if name.ends_with(summary::SUFFIX) {
            leftovers.push(name.as_str());
        }
        if !name.ends_with(FILE_SUFFIX) {
            continue;
        }
        let id = segment::parse_name(name).map_or(u64::MAX, |(id, _)| id);
        if id > listed_to && holds_batch(disk, name)? {
            let file = manifest::NAMES[0];
            return Err(rotten(file, 0, "the manifest omits a segment that is in use"));
        }
        leftovers.push(name);
    }
    Ok(leftovers)
}

fn holds_batch(disk: &dyn Disk, name: &str) -> Result<bool, OpenError> {
    let file = disk.open(name).map_err(failed("opening", name))?;
    let mut sectors = [0; 2 * SECTOR_BYTES];
    read_full(&*file, &mut sectors, 0).map_err(failed("reading", name))?;
    let (first, second) = sectors.split_at(SECTOR_BYTES);
    Ok(SegmentHeader::decode(first)
        .is_ok_and(|(_, seed)| BatchHeader::decode(second, seed).is_some()))
}
