//! The metadata of a backup, which is stored in its first file.

use super::error::BackupError;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fmt::Write as _;
use std::io;

/// The name of the metadata file.
pub(super) const NAME: &str = "backup.json";
/// The format version. Newer ones are rejected.
pub(super) const FORMAT: u32 = 1;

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
        let mut sha256 = String::new();
        for byte in Sha256::digest(contents) {
            let _ = write!(sha256, "{byte:02x}");
        }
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
        if value["format"].as_u64().ok_or_else(foreign)? > FORMAT.into() {
            let version = value["version"].as_str().unwrap_or("?").to_owned();
            return Err(BackupError::Newer { file: name.to_owned(), version });
        }
        serde_json::from_value(value).map_err(|_| foreign())
    }

    /// The segments that earlier backups have, each with the id of its backup.
    pub(super) fn left_out(&self) -> impl Iterator<Item = (&String, &String)> {
        self.segments.iter().filter_map(|listed| Some((&listed.file, listed.backup.as_ref()?)))
    }
}
