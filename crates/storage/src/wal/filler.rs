//! Writes zeros ahead of the WAL, and creates the next segment before it is needed. Syncing blocks
//! that were already written is several times cheaper than a sync that must record new blocks.
//!
//! On a full disk, the filler retries every [`FULL_DISK_PAUSE_MS`]. It first restores the reserve
//! and then creates the next segment, after which messages are admitted again.
//!
//! It stays ahead by twice the amount written since startup, limited to between [`AHEAD_BYTES_MIN`]
//! and the configured maximum. A rarely used WAL therefore costs almost nothing.
//!
//! While batches are large, no zeros are written. They would double the disk traffic to save a cost
//! that is paid once per sync.
//!
//! The filler writes and syncs through its own file handle, so a sync error is also reported to the
//! WAL's own sync. Here, an error only stops the filling. The WAL writes everything that it needs
//! itself, and overwrites whatever a failed fill left behind.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::direct::ALIGN_BYTES;
use crate::disk::write_full;
use crate::error::Poison;
use crate::limits::FULL_DISK_PAUSE_MS;
use crate::pipeline::Waker;
use crate::platform::{self, Condvar, JoinHandle};
use crate::wal::directory::{Directory, folder, synced, written};
use crate::wal::segment::Segment;

const AHEAD_BYTES_MIN: u64 = 1 << 20;
const STEP_BYTES: u64 = 1 << 20;
/// After a batch of this size, no zeros are written for the next [`SKIPPED_BATCHES`] batches.
const LARGE_BATCH_BYTES: u64 = 1 << 20;
const SKIPPED_BATCHES: u32 = 16;

/// A running filler; dropping it ends and joins it.
pub(crate) struct Filler {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    directory: Arc<Directory>,
    /// Tells the log thread that there is room.
    wake_log: Waker,
    progress: Mutex<Progress>,
    wake: Condvar,
}

#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Progress {
    segment: Arc<Segment>,
    /// The log stands here in `segment`.
    written_to: u64,
    /// Written since the start.
    written_bytes: u64,
    /// Zeros are wanted, and there was space for them so far.
    fills: bool,
    /// The number of small batches after which zeros are written again.
    skips: u32,
    /// The thread waits for a full disk.
    pauses: bool,
    /// Whether the thread waits for work.
    is_awaited: bool,
    stopped: bool,
}

/// What is to be done next.
enum Task {
    Regain { after: u64 },
    Fill { segment: Arc<Segment>, up_to: u64 },
    Prepare { after: u64 },
}

impl Filler {
    /// Starts one at the end of the log; `None` if it has nothing to do or there is no thread for
    /// it.
    pub(crate) fn start(
        directory: &Arc<Directory>,
        segment: &Arc<Segment>,
        written_to: u64,
        wake_log: Waker,
    ) -> Option<Filler> {
        if directory.options.fill_ahead_bytes == 0 && !directory.is_bounded() {
            return None;
        }
        let progress = Progress {
            segment: Arc::clone(segment),
            written_to,
            written_bytes: 0,
            fills: directory.options.fill_ahead_bytes > 0,
            skips: 0,
            pauses: false,
            is_awaited: false,
            stopped: false,
        };
        let shared = Arc::new(Shared {
            directory: Arc::clone(directory),
            wake_log,
            progress: Mutex::new(progress),
            wake: Condvar::default(),
        });
        let worker = Arc::clone(&shared);
        let thread = platform::spawn("log-filler", move || worker.run()).ok()?;
        Some(Filler { shared, thread: Some(thread) })
    }

    /// The log was written up to `written_to`.
    pub(crate) fn advance(&self, segment: &Arc<Segment>, written_to: u64) {
        let mut progress = self.shared.progress();
        if progress.segment.id != segment.id {
            progress.segment = Arc::clone(segment);
            progress.written_to = 0;
        }
        let added = written_to.saturating_sub(progress.written_to);
        let is_large = added >= LARGE_BATCH_BYTES;
        progress.skips = if is_large { SKIPPED_BATCHES } else { progress.skips.saturating_sub(1) };
        progress.written_bytes += added;
        progress.written_to = written_to;
        let begins_to_pause = self.shared.is_full() && !progress.pauses;
        // A notification is a system call, even if no thread waits for it.
        let wakes =
            progress.is_awaited && (begins_to_pause || self.shared.task(&progress).is_some());
        drop(progress);
        if wakes {
            self.shared.wake.notify_one();
        }
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        self.shared.progress().stopped = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Progress {
    fn is_worth_filling(&self, segment: &Segment, end: u64) -> bool {
        let (taken, up_to) = (segment.taken(), end.min(segment.size()));
        let is_last = up_to == segment.size() && taken < up_to;
        self.fills && self.skips == 0 && (taken + STEP_BYTES <= up_to || is_last)
    }
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(
        &'a self,
        mut progress: MutexGuard<'a, Progress>,
        timeout: Duration,
    ) -> MutexGuard<'a, Progress> {
        progress.is_awaited = true;
        let waited = self.wake.wait(&self.progress, progress, timeout);
        progress = waited.unwrap_or_else(PoisonError::into_inner);
        progress.is_awaited = false;
        progress
    }

    fn run(&self) {
        let buffer = vec![0; usize::try_from(STEP_BYTES).unwrap_or(0) + ALIGN_BYTES];
        let zeros = buffer.get(buffer.as_ptr().align_offset(ALIGN_BYTES)..).unwrap_or(&buffer);
        while let Some(task) = self.next() {
            let done = match task {
                Task::Fill { segment, up_to } => match self.fill(&segment, up_to, zeros) {
                    Err(Poison::DiskFull { .. }) => {
                        self.progress().fills = false;
                        Ok(())
                    }
                    filled => filled,
                },
                Task::Prepare { after } => self.prepare(after),
                Task::Regain { after } => {
                    self.regain(after);
                    Ok(())
                }
            };
            match done {
                // Open files and memory come back.
                Err(cause) if cause.passes() => self.pause(),
                Err(_) => return,
                Ok(()) => {}
            }
        }
    }

    fn pause(&self) {
        let pause = Duration::from_millis(FULL_DISK_PAUSE_MS);
        drop(self.wake.wait_while(&self.progress, pause, |it| !it.stopped));
    }

    fn is_full(&self) -> bool {
        self.directory.room.is_full()
    }

    fn prepare(&self, after: u64) -> Result<(), Poison> {
        let room = &self.directory.room;
        match self.directory.prepare_after(after) {
            Err(Poison::DiskFull { .. }) if room.is_bounded() => room.state_tight(true),
            made => {
                made?;
                room.state_tight(false);
            }
        }
        Ok(())
    }

    /// What a full disk has to have before messages are admitted again. An error of any kind leaves
    /// it as it is: the log meets it itself, or it passes.
    fn regain(&self, after: u64) {
        let is_whole = self.directory.reserve.regain().is_ok_and(|is_whole| is_whole);
        if is_whole && self.prepare(after).is_ok() && !self.is_full() {
            (self.wake_log)();
        }
    }

    fn next(&self) -> Option<Task> {
        let mut progress = self.progress();
        loop {
            if progress.stopped {
                return None;
            }
            if let Some(task) = self.task(&progress) {
                return Some(task);
            }
            if !self.is_full() {
                progress = self.wait(progress, Duration::MAX);
                continue;
            }
            progress.pauses = true;
            progress = self.wait(progress, Duration::from_millis(FULL_DISK_PAUSE_MS));
            progress.pauses = false;
            if !progress.stopped && self.is_full() {
                return Some(Task::Regain { after: progress.segment.id });
            }
        }
    }

    /// What is worth doing: a whole step at least, so that there is no trickle of small syncs.
    fn task(&self, progress: &Progress) -> Option<Task> {
        let options = &self.directory.options;
        let ahead_max = options.fill_ahead_bytes.max(AHEAD_BYTES_MIN);
        let ahead = (progress.written_bytes * 2).clamp(AHEAD_BYTES_MIN, ahead_max);
        let segment = &progress.segment;
        let end = progress.written_to + ahead;
        if progress.is_worth_filling(segment, end) {
            return Some(Task::Fill {
                segment: Arc::clone(segment),
                up_to: end.min(segment.size()),
            });
        }
        if end <= segment.size() {
            return None;
        }
        match self.directory.after(segment.id) {
            // A full disk is not asked all the time.
            None => (!self.is_full()).then_some(Task::Prepare { after: segment.id }),
            Some(next) => progress
                .is_worth_filling(&next, ahead)
                .then(|| Task::Fill { up_to: ahead.min(next.size()), segment: next }),
        }
    }

    fn fill(&self, segment: &Segment, up_to: u64, zeros: &[u8]) -> Result<(), Poison> {
        let name = &segment.name;
        let file = self.directory.disk.open_log(name).map_err(folder("opening", name))?;
        let Some((from, to)) = segment.claim_for_zeros(up_to, STEP_BYTES) else { return Ok(()) };
        let len = usize::try_from(to - from).unwrap_or(0);
        let done = write_full(&*file, zeros.get(..len).unwrap_or(zeros), from);
        segment.filled();
        done.map_err(written(name, from))?;
        file.sync_data().map_err(synced(name))
    }
}
