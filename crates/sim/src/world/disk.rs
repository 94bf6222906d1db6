//! A simulated disk that can be slow, or short of space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use courant_storage::{Disk, File, Space, platform};

use crate::host;

/// The free space below which brokers raise the disk alarm.
pub(super) const FREE_BYTES_MIN: u64 = 16 << 30;
/// The free space during an alarm. It leaves a margin for the output of jobs.
const LOW_SPACE: Space = Space { total: 100 << 30, used: 85 << 30, available: 15 << 30 };

/// The condition of the volume that holds a server's data directories.
#[derive(Debug, Default)]
pub(super) struct Volume {
    pub(super) sync_ms: AtomicU64,
    pub(super) is_low: AtomicBool,
}

/// A data directory on a volume.
pub(super) struct Directory(pub(super) Arc<dyn Disk>, pub(super) &'static Volume);

struct Segment(Arc<dyn File>, &'static Volume);

impl Disk for Directory {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.create(name)
    }

    fn open_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Segment(self.0.open(name)?, self.1)))
    }

    fn create_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Segment(self.0.create(name)?, self.1)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn sync_folder(&self) -> io::Result<()> {
        self.0.sync_folder()
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Send + Sync>>> {
        self.0.lock(name)
    }

    fn entropy(&self) -> u64 {
        self.0.entropy()
    }

    /// Only the alarm's thread sees the shortage, so that no WAL allocates a reserve.
    fn space(&self) -> io::Result<Option<Space>> {
        let is_low = self.1.is_low.load(Relaxed) && host::thread_name() == Some("courant-alarms");
        Ok(is_low.then_some(LOW_SPACE))
    }
}

impl File for Segment {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.0.write_at(bytes, offset)
    }

    /// Only the syncs of commits take time. Other I/O runs under locks, so it cannot wait.
    fn sync_data(&self) -> io::Result<()> {
        let ms = self.1.sync_ms.load(Relaxed);
        if ms > 0 && host::thread_name() == Some("log") {
            platform::sleep(Duration::from_millis(ms));
        }
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}
