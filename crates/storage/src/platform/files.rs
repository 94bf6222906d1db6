//! The file operations that differ between operating systems.
//!
//! Syncs need no special case. On macOS, the standard library's `sync_data` and `sync_all` use
//! `F_FULLFSYNC`, which also flushes the drive's cache.

use std::fs::File;

use rustix::fs::{FallocateFlags, OFlags, fallocate};
use rustix::io::{Errno, Result, retry_on_intr};

/// The flag with which writes bypass the page cache.
#[cfg(target_os = "linux")]
pub(crate) const DIRECT: Option<OFlags> = Some(OFlags::DIRECT);
#[cfg(not(target_os = "linux"))]
pub(crate) const DIRECT: Option<OFlags> = None;

/// Reserves the first `len` bytes of a file. Returns false if the file system cannot do that.
pub(crate) fn try_allocate(file: &File, len: u64) -> Result<bool> {
    // The emulation for macOS would truncate a longer file.
    if cfg!(not(target_os = "linux")) {
        return Ok(false);
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, len)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        result => result.map(|()| true),
    }
}
