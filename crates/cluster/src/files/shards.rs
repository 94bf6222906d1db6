//! The directories of the shards, and the file that records their number.

use super::{Paths, sync_directory, write_atomically};
use crate::error::ClusterError;
use courant::cluster::SHARDS_MAX;
use std::path::{Path, PathBuf};
use std::{fs, io};

const SHARDS_DIRECTORY: &str = "shards";
const COUNT_FILE: &str = "count";
/// Exists while the founder of a cluster creates empty shards.
const CREATING_FILE: &str = "creating";

/// Returns the directory of a shard in a node's data directory. Shard 0 uses that directory itself.
pub fn shard_directory(data: &Path, shard: u16) -> PathBuf {
    if shard == 0 { data.to_owned() } else { data.join(SHARDS_DIRECTORY).join(shard.to_string()) }
}

/// Returns the number of shards of the cluster that a data directory or a backup comes from. It is
/// 1 for a standalone or missing directory. A node may store only some of the shards.
pub fn shard_count(data: &Path) -> Result<u16, ClusterError> {
    let path = data.join(SHARDS_DIRECTORY).join(COUNT_FILE);
    let is_missing = |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    let text = match fs::read(&path) {
        Err(error) if is_missing(error.kind()) => return Ok(1),
        read => read.map_err(ClusterError::file("read", &path))?,
    };
    let count = String::from_utf8_lossy(&text).trim().parse().ok();
    count.filter(|count| (2..=SHARDS_MAX).contains(count)).ok_or_else(|| {
        ClusterError::Failed(format!(
            "{} is corrupt. Write the value of cluster.shards into it",
            path.display()
        ))
    })
}

/// Records the number of shards durably. A single shard needs no record.
pub fn set_shard_count(data: &Path, count: u16) -> Result<(), ClusterError> {
    set_file(data, COUNT_FILE, (count > 1).then(|| format!("{count}\n")))
}

/// Records whether shards without data are expected, because they are being created.
pub(crate) fn set_creating(data: &Path, is_creating: bool) -> Result<(), ClusterError> {
    set_file(data, CREATING_FILE, is_creating.then(String::new))
}

/// Writes or removes a file next to the directories of the shards.
fn set_file(data: &Path, name: &str, text: Option<String>) -> Result<(), ClusterError> {
    let directory = data.join(SHARDS_DIRECTORY);
    let path = directory.join(name);
    match text {
        Some(text) => write_atomically(&path, text.as_bytes()),
        None if path.exists() => fs::remove_file(&path)
            .and_then(|()| sync_directory(&directory))
            .map_err(ClusterError::file("remove", &path)),
        None => Ok(()),
    }
}

/// Returns true if any shard has data in the directory.
pub(crate) fn has_data(data: &Path) -> bool {
    (0..SHARDS_MAX).any(|shard| Paths::of(data, shard).has_data())
}

/// Checks that a directory with data can found a cluster with this number of shards.
pub(crate) fn check_founder(data: &Path, configured: u16) -> Result<(), ClusterError> {
    let stored = shard_count(data)?;
    if stored != configured {
        let (key, stored) = ("cluster.shards", u32::from(stored));
        return Err(ClusterError::LayoutChanged { key, stored, configured });
    }
    let is_creating = data.join(SHARDS_DIRECTORY).join(CREATING_FILE).exists();
    match (0..stored).map(|shard| Paths::of(data, shard)).find(|paths| !paths.has_data()) {
        Some(paths) if !is_creating => Err(ClusterError::MissingShard(paths.data)),
        _ => Ok(()),
    }
}
