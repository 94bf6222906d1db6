//! The floor's file. As in Courant, writes bypass the page cache and go to blocks that exist.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;

const FILE_BYTES: usize = 16 << 20;
const SECTOR_BYTES: usize = 512;
const ALIGN_BYTES: usize = 4096;
/// Courant's limits for a record that nobody waits for, such as an ack.
const WRITE_DELAY: Duration = Duration::from_millis(5);
const SYNC_DELAY: Duration = Duration::from_millis(50);

pub(super) struct Log {
    file: File,
    offset: usize,
    /// The unwritten records, which begin at the aligned index `start`.
    buffer: Vec<u8>,
    start: usize,
    is_urgent: bool,
    write_at: Option<Instant>,
    sync_at: Option<Instant>,
}

impl Log {
    pub(super) fn create(directory: &Path) -> Result<Log> {
        let mut options = File::options();
        #[cfg(target_os = "linux")]
        std::os::unix::fs::OpenOptionsExt::custom_flags(
            &mut options,
            rustix::fs::OFlags::DIRECT.bits().cast_signed(),
        );
        let file = options.write(true).create_new(true).open(directory.join("log"))?;
        let mut buffer = vec![0; FILE_BYTES + ALIGN_BYTES];
        let start = buffer.as_ptr().align_offset(ALIGN_BYTES);
        file.write_all_at(&buffer[start..][..FILE_BYTES], 0)?;
        file.sync_all()?;
        buffer.truncate(start);
        Ok(Log { file, offset: 0, buffer, start, is_urgent: false, write_at: None, sync_at: None })
    }

    /// Adds a record that has to be on disk before anything is sent.
    pub(super) fn append_synced(&mut self, record: &[u8]) {
        self.buffer.extend_from_slice(record);
        self.is_urgent = true;
    }

    /// Adds a record that nobody waits for.
    pub(super) fn append(&mut self, record: &[u8]) {
        self.buffer.extend_from_slice(record);
        self.write_at.get_or_insert_with(|| Instant::now() + WRITE_DELAY);
    }

    /// Returns the time until [`Self::commit`] has work to do.
    pub(super) fn time_left(&self) -> Option<Duration> {
        let due = self.write_at.into_iter().chain(self.sync_at).min()?;
        Some(due.saturating_duration_since(Instant::now()))
    }

    /// Makes the write and the sync that are due.
    pub(super) fn commit(&mut self) -> Result<()> {
        let (now, is_urgent) = (Instant::now(), std::mem::take(&mut self.is_urgent));
        if self.write_at.take_if(|at| is_urgent || *at <= now).is_some() || is_urgent {
            let size = (self.buffer.len() - self.start).next_multiple_of(SECTOR_BYTES);
            if self.offset + size > FILE_BYTES {
                self.offset = 0;
            }
            self.buffer.resize(self.start + size, 0);
            self.file.write_all_at(&self.buffer[self.start..], self.offset as u64)?;
            self.buffer.truncate(self.start);
            self.offset += size;
            self.sync_at.get_or_insert(now + SYNC_DELAY);
        }
        if self.sync_at.take_if(|at| is_urgent || *at <= now).is_some() {
            self.file.sync_data()?;
        }
        Ok(())
    }
}
