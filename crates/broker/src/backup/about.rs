//! The metadata of a backup, which is stored in its first file.

use super::error::{BackupError, failed};
use bytes::Bytes;
use courant_engine::partition::SHARDS_MAX;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::io;

/// The name of the metadata file.
pub(super) const NAME: &str = "backup.json";
/// The name of a stream in error messages.
pub(super) const STREAM: &str = "the input";
/// The format version of a broker that is the only shard.
pub(super) const FORMAT: u32 = 1;
/// The format version of one of several shards. Newer ones are rejected.
pub(super) const SHARD_FORMAT: u32 = 2;

/// Identifies one shard of a cluster that has several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardLabel {
    /// The shard's number, from 0.
    pub number: u16,
    /// The number of shards in the cluster.
    pub count: u16,
    /// The cluster's ID. Restored or recovered data has none until it founds a new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<u64>,
}

impl ShardLabel {
    /// Describes the shard with this number, out of `count`.
    pub fn new(number: u16, count: u16) -> Self {
        Self { number, count, cluster: None }
    }

    /// Sets the ID of the cluster.
    #[must_use]
    pub fn with_cluster(self, cluster: Option<u64>) -> Self {
        Self { cluster, ..self }
    }

    /// Reads the start of a backup, and returns its label if it contains one of several shards.
    pub fn read(reader: &mut dyn io::Read) -> Result<Option<Self>, BackupError> {
        let mut tar = tar::Archive::new(reader);
        let mut entries = tar.entries().map_err(failed("reading", STREAM))?;
        Ok(About::read(STREAM, &mut entries)?.shard)
    }

    fn is_valid(self) -> bool {
        self.number < self.count && (2..=SHARDS_MAX).contains(&self.count)
    }
}

/// The contents of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct About {
    pub(super) format: u32,
    /// The ID by which later backups refer to this one.
    pub(super) id: String,
    /// The start time, in milliseconds since 1970.
    pub(super) created_ms: u64,
    /// The version that wrote it.
    pub(super) version: String,
    /// The configuration file in the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) config: Option<ConfigFile>,
    /// The shard, if the cluster has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard: Option<ShardLabel>,
    /// The full segments of the WAL, in order.
    pub(super) segments: Vec<Listed>,
}

/// The configuration file and its checksum. All other files contain their own checksums.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ConfigFile {
    pub(super) file: String,
    sha256: String,
}

impl ConfigFile {
    pub(super) fn of(file: &str, contents: &[u8]) -> Self {
        let sha256 = format!("{:x}", Bytes::copy_from_slice(&Sha256::digest(contents)));
        Self { file: file.to_owned(), sha256 }
    }

    /// Fails if these are not the contents that were backed up.
    pub(super) fn verify(&self, contents: &[u8]) -> Result<(), BackupError> {
        if *self == Self::of(&self.file, contents) {
            return Ok(());
        }
        Err(BackupError::DamagedConfig { file: self.file.clone() })
    }
}

/// A full segment, which no longer changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) file: String,
    pub(super) bytes: u64,
    pub(super) crc: u32,
    /// The ID of the earlier backup that contains the segment, if this one omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<String>,
}

impl About {
    /// Reads the first file of the backup called `name`.
    pub(super) fn read(
        name: &str,
        entries: &mut tar::Entries<'_, impl io::Read>,
    ) -> Result<Self, BackupError> {
        let foreign = || BackupError::Foreign { file: name.to_owned() };
        let first = entries.next().and_then(Result::ok);
        let first = first.filter(|first| first.path_bytes() == NAME.as_bytes());
        let first = io::BufReader::new(first.ok_or_else(foreign)?);
        let value: serde_json::Value = serde_json::from_reader(first)
            .map_err(|_| BackupError::CutOff { file: name.to_owned() })?;
        if value["format"].as_u64().ok_or_else(foreign)? > SHARD_FORMAT.into() {
            let version = value["version"].as_str().unwrap_or("?").to_owned();
            return Err(BackupError::Newer { file: name.to_owned(), version });
        }
        let about = serde_json::from_value::<Self>(value).ok();
        about.filter(|it| it.shard.is_none_or(ShardLabel::is_valid)).ok_or_else(foreign)
    }

    /// The segments that earlier backups have, each with the id of its backup.
    pub(super) fn left_out(&self) -> impl Iterator<Item = (&String, &String)> {
        self.segments.iter().filter_map(|listed| Some((&listed.file, listed.backup.as_ref()?)))
    }
}
