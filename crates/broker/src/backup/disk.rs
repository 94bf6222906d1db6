//! Presents a backup as a read-only data directory.

use courant_storage::{Disk, File};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

/// The location of one file in a backup. It keeps no file open, because a series may be long.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) archive: Arc<PathBuf>,
    pub(super) at: u64,
    pub(super) bytes: u64,
}

impl Part {
    pub(super) fn reader(&self) -> io::Result<impl Read> {
        let mut file = fs::File::open(&*self.archive)?;
        file.seek(SeekFrom::Start(self.at))?;
        Ok(file.take(self.bytes))
    }
}

struct OpenPart {
    file: fs::File,
    at: u64,
    bytes: u64,
}

pub(super) struct ArchiveDisk {
    pub(super) parts: BTreeMap<String, Part>,
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for ArchiveDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let part = self.parts.get(name).ok_or(io::ErrorKind::NotFound)?;
        let file = fs::File::open(&*part.archive)?;
        Ok(Arc::new(OpenPart { file, at: part.at, bytes: part.bytes }))
    }

    fn create(&self, _: &str) -> io::Result<Arc<dyn File>> {
        read_only()
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        read_only()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.parts.keys().cloned().collect())
    }

    fn sync_folder(&self) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _: &str) -> io::Result<Option<Box<dyn Send + Sync>>> {
        Ok(Some(Box::new(())))
    }

    fn entropy(&self) -> u64 {
        0
    }
}

impl File for OpenPart {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let len = into.len().min(left);
        self.file.read_at(&mut into[..len], self.at + offset)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }
}
