//! The two identical copies of the manifest, which make corruption of either one harmless.
//!
//! The manifest is replaced in two steps:
//! 1. Both files are extended to fit the new manifest, without changing their contents. A full disk
//!    is thus detected before anything is overwritten. A manifest that does not grow needs no
//!    space.
//! 2. The non-authoritative copy, or the one whose last write failed, is overwritten in place and
//!    synced. The other copy follows.
//!
//! One copy is therefore always intact. Files are removed only after both copies have been
//! replaced, so the older of two intact copies never lists a removed file. A missing copy is
//! written under a temporary name and renamed, so a crash never leaves it without contents.

use std::io;
use std::sync::Arc;

use crate::disk::{Disk, File, if_exists, read_all, write_full};
use crate::error::{OpenError, Poison};
use crate::wal::directory::{folder, synced, written};
use crate::wal::manifest::{FORMAT_VERSION, Manifest, ManifestFault, NAMES, NEW_NAME};

/// The files grow in steps of this many bytes.
const STEP_BYTES: usize = 16 << 10;
/// What both may have to grow by.
pub(crate) const ROOM_BYTES: u64 = 2 * STEP_BYTES as u64;
/// A larger file is not a manifest: two million segments.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// The files of the two copies, if they exist.
#[derive(Default)]
pub(crate) struct Copies {
    files: [Option<Arc<dyn File>>; 2],
    /// The copy to write first. The other one holds the current manifest.
    first: usize,
}

/// What was read, of which copy.
type Found = (Result<Manifest, ManifestFault>, usize);

impl Copies {
    /// Reads both copies and returns the intact one with the higher generation. Also returns the
    /// name of a missing or damaged copy.
    pub(crate) fn read(
        disk: &dyn Disk,
    ) -> Result<(Copies, Manifest, Option<&'static str>), OpenError> {
        let mut copies = Copies::default();
        let mut found: Vec<Found> = Vec::new();
        for (at, (name, slot)) in NAMES.iter().zip(&mut copies.files).enumerate() {
            let io = |source| OpenError::Io { what: "reading", file: (*name).to_owned(), source };
            let Some(file) = if_exists(disk.open(name)).map_err(io)? else { continue };
            let bytes = read_all(&*file, FILE_BYTES_MAX).map_err(io)?;
            found.push((Manifest::decode(&bytes), at));
            *slot = Some(file);
        }
        let lost =
            (0..NAMES.len()).find(|&at| !found.iter().any(|(read, of)| *of == at && read.is_ok()));
        let intact = found.iter().filter_map(|(read, at)| Some((read.as_ref().ok()?, *at)));
        let latest = intact.max_by_key(|(manifest, _)| manifest.generation);
        let (manifest, at) = latest.ok_or_else(|| refused(&found))?;
        copies.first = NAMES.len() - 1 - at;
        Ok((copies, manifest.clone(), lost.and_then(|at| NAMES.get(at).copied())))
    }

    /// Replaces both copies durably. After an error, at least one is unchanged.
    pub(crate) fn replace(
        &mut self,
        disk: &dyn Disk,
        manifest: &Manifest,
        skips_sync: bool,
    ) -> Result<(), Poison> {
        let bytes = manifest.encode();
        for (name, file) in NAMES.iter().zip(&self.files) {
            if let Some(file) = file {
                grow(&**file, bytes.len()).map_err(written(name, 0))?;
            }
        }
        for at in [self.first, NAMES.len() - 1 - self.first] {
            let (Some(name), Some(slot)) = (NAMES.get(at), self.files.get_mut(at)) else {
                continue;
            };
            self.first = at;
            match slot {
                Some(file) => {
                    write_full(&**file, &bytes, 0).map_err(written(name, 0))?;
                    if !skips_sync {
                        file.sync_all().map_err(synced(name))?;
                    }
                }
                None => *slot = Some(make(disk, name, &bytes)?),
            }
        }
        Ok(())
    }
}

/// Durably raises the format version of a directory that no broker has open.
pub fn raise_format(disk: &dyn Disk, version: u32) -> io::Result<()> {
    let (mut copies, mut manifest, _) = Copies::read(disk).map_err(io::Error::other)?;
    if !manifest.raise_version(version) {
        return Ok(());
    }
    copies.replace(disk, &manifest, false).map_err(io::Error::other)
}

fn refused(found: &[Found]) -> OpenError {
    let version = found.iter().find_map(|(read, _)| match read {
        Err(ManifestFault::Newer(found)) => {
            Some(OpenError::Newer { found: *found, known: FORMAT_VERSION })
        }
        Err(ManifestFault::Outdated(found)) => Some(OpenError::Outdated { found: *found }),
        _ => None,
    });
    version.unwrap_or_else(|| OpenError::Rotten {
        file: NAMES[0].to_owned(),
        offset: 0,
        what: "invalid manifest",
    })
}

/// Reserves space after the contents.
fn grow(file: &dyn File, wanted: usize) -> io::Result<()> {
    let (len, wanted) = (file.len()?, wanted.next_multiple_of(STEP_BYTES) as u64);
    if len >= wanted {
        return Ok(());
    }
    file.allocate(wanted)
}

fn make(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<Arc<dyn File>, Poison> {
    let file = disk.create(NEW_NAME).map_err(folder("creating", NEW_NAME))?;
    write_full(&*file, bytes, 0).map_err(written(NEW_NAME, 0))?;
    grow(&*file, bytes.len()).map_err(written(NEW_NAME, 0))?;
    file.sync_all().map_err(synced(NEW_NAME))?;
    disk.rename(NEW_NAME, name).map_err(folder("renaming", NEW_NAME))?;
    disk.sync_folder().map_err(synced("the data directory"))?;
    Ok(file)
}
