//! Flips bits in the segments of a write-ahead log (WAL), as a failing disk would.

use std::fs::{self, File, OpenOptions};
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Result, bail};

/// The magic number in a batch header.
pub const BATCH_MAGIC: &[u8] = b"\xc7bat";

/// Where a member keeps its Raft log, relative to its data directory.
pub const RAFT_LOG: &str = "raft/log";

/// Only the start of a segment is searched, because most of a new one is empty.
const SEARCHED_BYTES: u64 = 1 << 20;

/// Flips a bit in the byte after an occurrence of `marker`, and describes the place.
///
/// `choice` selects the segment and the occurrence, and 0 selects the first. The later half of the
/// occurrences is spared, because corruption at the end of a WAL looks like a torn write.
pub fn flip_after(directory: &Path, marker: &[u8], choice: usize) -> Result<String> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory)? {
        segments.push(entry?.path());
    }
    segments.retain(|path| path.extension().is_some_and(|suffix| suffix == "segment"));
    segments.sort();
    let first = choice.checked_rem(segments.len()).unwrap_or(0);
    segments.rotate_left(first);
    for path in segments {
        let mut bytes = Vec::new();
        File::open(&path)?.take(SEARCHED_BYTES).read_to_end(&mut bytes)?;
        let windows = bytes.windows(marker.len() + 1).enumerate();
        let found: Vec<_> = windows.filter(|(_, window)| window.starts_with(marker)).collect();
        let Some(nth) = choice.checked_rem(found.len().div_ceil(2)) else { continue };
        let at = found[nth].0 + marker.len();
        OpenOptions::new().write(true).open(&path)?.write_all_at(&[bytes[at] ^ 1], at as u64)?;
        return Ok(format!("byte {at} of {}", path.display()));
    }
    bail!("no segment in {} contains {}", directory.display(), marker.escape_ascii())
}
