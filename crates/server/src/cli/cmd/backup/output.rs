//! The output of a backup: stdout, or a file that gets its final name once it is complete and
//! synced.

use std::fs::{self, File, TryLockError};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use crate::cli::moment::moment_text;

/// Bytes that are written at a time.
pub(super) const WRITE_BYTES: usize = 256 << 10;
/// The bytes between syncs. More unsynced data could delay the broker's own syncs.
const SYNC_BYTES: u64 = 1 << 20;

/// A rate-limited writer. An unfinished file is removed on drop.
pub(super) struct Output {
    file: File,
    /// None for stdout.
    names: Option<Names>,
    /// Bytes a second.
    rate: Option<u64>,
    /// The time at which the rate limit permits the next write.
    due: Instant,
    unsynced_bytes: u64,
}

struct Names {
    part: PathBuf,
    whole: PathBuf,
}

impl Output {
    /// Opens a file, a directory or `-`. A path that ends with a slash is created as a directory.
    pub(super) fn open(to: &Path, now_ms: u64, rate: Option<u64>) -> anyhow::Result<Self> {
        let (file, names) = if to.as_os_str() == "-" {
            let stdout = io::stdout();
            ensure!(
                !stdout.is_terminal(),
                "cannot write a backup to a terminal. Redirect stdout, or specify a file"
            );
            (stdout.as_fd().try_clone_to_owned()?.into(), None)
        } else {
            let cannot = || format!("cannot write to {}", to.display());
            let names = Names::of(to, now_ms).with_context(cannot)?;
            (take(&names.part).with_context(cannot)?, Some(names))
        };
        Ok(Self { file, names, rate, due: Instant::now(), unsynced_bytes: 0 })
    }

    /// Gives the file its name, durably, and returns that.
    pub(super) fn finish(mut self) -> anyhow::Result<Option<PathBuf>> {
        let Some(Names { part, whole }) = &self.names else { return Ok(None) };
        let name = || {
            self.file.sync_all()?;
            fs::rename(part, whole)?;
            File::open(whole.with_file_name("."))?.sync_all()
        };
        name().with_context(|| format!("cannot write {}", whole.display()))?;
        Ok(self.names.take().map(|names| names.whole))
    }
}

impl Names {
    fn of(to: &Path, now_ms: u64) -> anyhow::Result<Self> {
        if to.as_os_str().as_encoded_bytes().ends_with(b"/") {
            fs::create_dir_all(to)?;
        }
        if !to.is_dir() {
            // The rename would replace a device or a link, not write to it.
            let is_other = to.symlink_metadata().is_ok_and(|there| !there.is_file());
            ensure!(
                !is_other,
                "it is not a regular file. Use - as the destination and redirect stdout"
            );
            return Ok(Self { part: to.with_added_extension("part"), whole: to.to_owned() });
        }
        let time = moment_text(now_ms).replace(':', "");
        let (mut whole, mut number) = (to.join(format!("courant-{time}.tar")), 1);
        while whole.exists() {
            number += 1;
            whole = to.join(format!("courant-{time}_{number}.tar"));
        }
        // The name is fixed, so that the file left by a killed backup is reused.
        Ok(Self { part: to.join("courant.tar.part"), whole })
    }
}

/// Opens a file empty, for this process alone and only for its owner to read.
fn take(path: &Path) -> anyhow::Result<File> {
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // Whoever had it may have finished and renamed it between the opening and the lock.
    let inode = file.metadata()?.ino();
    if is_taken || !path.symlink_metadata().is_ok_and(|there| there.ino() == inode) {
        bail!("another backup is being written there. Wait for it to finish");
    }
    file.set_len(0)?;
    Ok(file)
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let begun = Instant::now();
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written as u64;
        if self.names.is_some() && self.unsynced_bytes >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        if let Some(rate) = self.rate {
            // Time that was lost is not made up for by a burst.
            let cost = Duration::from_micros(written as u64 * 1_000_000 / rate);
            self.due = (self.due + cost).max(begun);
            std::thread::sleep(self.due.saturating_duration_since(Instant::now()));
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some(names) = &self.names {
            let _ = fs::remove_file(&names.part);
        }
    }
}
