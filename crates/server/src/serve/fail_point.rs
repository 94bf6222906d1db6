//! Fault injection for end-to-end tests: kills the process at a named disk operation, or skips that
//! operation. Releases do not include it.
//!
//! `COURANT_FAIL_POINT` is `ACTION STEP WHAT N`, such as `kill-after rename manifest 2`:
//!
//! | word | one of |
//! |---|---|
//! | action | `kill-before`, `kill-within` (half of a write), `kill-after`, `skip` (a sync) |
//! | step | `create`, `write`, `sync`, `set-len`, `rename`, `remove`, `sync-folder` |
//! | what | `segment`, `manifest`, `checkpoint`, `index`, `reserve`, `folder`, `any` |
//! | n | which occurrence of the step, from 1; `skip` skips that one and all later ones |
//!
//! With `COURANT_FAIL_POINT=panic`, a thread panics under the shard lock after the first ack.

use std::io;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::ValueEnum;
use courant::{Broker, OpenError, Options};
use courant_storage::{Disk, File, RealDisk, Space};

const VARIABLE: &str = "COURANT_FAIL_POINT";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Action {
    KillBefore,
    KillWithin,
    KillAfter,
    Skip,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    Create,
    Write,
    Sync,
    SetLen,
    Rename,
    Remove,
    SyncFolder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum What {
    Segment,
    Manifest,
    Checkpoint,
    Index,
    Reserve,
    Folder,
    #[value(skip)]
    Other,
}

/// Opens the directory on a disk with the fail point that the environment names.
pub(crate) async fn open(data: &Path, mut options: Options) -> Result<Broker, OpenError> {
    let data = data.to_owned();
    options.testing.clocks = crate::serve::test_clock::clocks();
    let open = move || {
        let text = std::env::var(VARIABLE).ok();
        if text.as_deref() == Some("panic") {
            let disk = RealDisk::new(data).map_err(OpenError::Folder)?;
            return Broker::open_disk(Arc::new(disk), options).inspect(panic_after_first_ack);
        }
        let point = text.map(|text| text.parse::<FailPoint>());
        let point = point.transpose().map_err(OpenError::Folder)?;
        let disk = RealDisk::new(data).map_err(OpenError::Folder)?;
        match point {
            None => Broker::open_disk(Arc::new(disk), options),
            Some(point) => {
                Broker::open_disk(Arc::new(FailingDisk { disk, point: Arc::new(point) }), options)
            }
        }
    };
    let opened = tokio::task::spawn_blocking(open).await;
    opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}

fn panic_after_first_ack(broker: &Broker) {
    let broker = broker.clone();
    std::thread::spawn(move || {
        while broker.stats().settled == 0 {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        courant::testing::panic_under_lock(&broker);
    });
}

#[derive(Debug)]
struct FailPoint {
    action: Action,
    step: Step,
    what: Option<What>,
    n: u64,
    seen: AtomicU64,
}

impl FromStr for FailPoint {
    type Err = io::Error;

    fn from_str(text: &str) -> Result<Self, io::Error> {
        parse(text).ok_or_else(|| {
            let sentence = format!("{VARIABLE} is not a valid fail point: {text:?}");
            io::Error::new(io::ErrorKind::InvalidInput, sentence)
        })
    }
}

fn parse(text: &str) -> Option<FailPoint> {
    let mut words = text.split_whitespace();
    let action = Action::from_str(words.next()?, false).ok()?;
    let step = Step::from_str(words.next()?, false).ok()?;
    let what = match words.next()? {
        "any" => None,
        word => Some(What::from_str(word, false).ok()?),
    };
    let n = words.next()?.parse().ok().filter(|n| *n > 0)?;
    let is_whole = words.next().is_none();
    is_whole.then_some(FailPoint { action, step, what, n, seen: AtomicU64::new(0) })
}

/// What a name stands for; an unfinished file is of the kind it will be.
fn what(name: &str) -> What {
    if name.contains(".segment") {
        What::Segment
    } else if name.contains(".index") {
        What::Index
    } else if name.starts_with("manifest") {
        What::Manifest
    } else if name.starts_with("checkpoint") {
        What::Checkpoint
    } else if name.starts_with("reserve") {
        What::Reserve
    } else {
        What::Other
    }
}

impl FailPoint {
    /// What is to happen at this step.
    fn at(&self, step: Step, what: What) -> Option<Action> {
        if step != self.step || self.what.is_some_and(|only| only != what) {
            return None;
        }
        let seen = self.seen.fetch_add(1, Ordering::SeqCst) + 1;
        let is_now = seen == self.n || (self.action == Action::Skip && seen > self.n);
        is_now.then_some(self.action)
    }

    fn around<T>(
        &self,
        step: Step,
        what: What,
        run: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        perform(self.at(step, what), run)
    }

    fn around_sync(
        &self,
        step: Step,
        what: What,
        run: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        match self.at(step, what) {
            Some(Action::Skip) => Ok(()),
            action => perform(action, run),
        }
    }
}

/// Runs a step, and kills the process before or after it if the action requires that.
fn perform<T>(action: Option<Action>, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    match action {
        Some(Action::KillBefore | Action::KillWithin) => die(),
        Some(Action::KillAfter) => {
            let _ = run();
            die()
        }
        Some(Action::Skip) | None => run(),
    }
}

/// Ends the process as `kill -9` does.
fn die() -> ! {
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    loop {
        std::thread::park();
    }
}

struct FailingDisk {
    disk: RealDisk,
    point: Arc<FailPoint>,
}

impl FailingDisk {
    fn wrap(&self, name: &str, file: io::Result<Arc<dyn File>>) -> io::Result<Arc<dyn File>> {
        let point = Arc::clone(&self.point);
        Ok(Arc::new(FailingFile { file: file?, what: what(name), point }))
    }
}

impl Disk for FailingDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.wrap(name, self.disk.open(name))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.point.around(Step::Create, what(name), || self.disk.create(name));
        self.wrap(name, file)
    }

    fn open_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.wrap(name, self.disk.open_log(name))
    }

    fn create_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.point.around(Step::Create, what(name), || self.disk.create_log(name));
        self.wrap(name, file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.point.around(Step::Rename, what(to), || self.disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.point.around(Step::Remove, what(name), || self.disk.remove(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn sync_folder(&self) -> io::Result<()> {
        self.point.around_sync(Step::SyncFolder, What::Folder, || self.disk.sync_folder())
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Send + Sync>>> {
        self.disk.lock(name)
    }

    fn entropy(&self) -> u64 {
        self.disk.entropy()
    }

    fn space(&self) -> io::Result<Option<Space>> {
        self.disk.space()
    }
}

struct FailingFile {
    file: Arc<dyn File>,
    what: What,
    point: Arc<FailPoint>,
}

impl File for FailingFile {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        match self.point.at(Step::Write, self.what) {
            Some(Action::KillWithin) => {
                let _ = self.file.write_at(&bytes[..bytes.len() / 2], offset);
                die()
            }
            action => perform(action, || self.file.write_at(bytes, offset)),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.point.around_sync(Step::Sync, self.what, || self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.point.around_sync(Step::Sync, self.what, || self.file.sync_all())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.point.around(Step::SetLen, self.what, || self.file.set_len(len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.point.around(Step::SetLen, self.what, || self.file.allocate(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fail_point_is_hit_once_and_a_skip_from_then_on() {
        let point: FailPoint = "kill-after rename manifest 2".parse().unwrap();
        let hits: Vec<_> = (0..4).map(|_| point.at(Step::Rename, what("manifest.2"))).collect();
        assert_eq!(hits, [None, Some(Action::KillAfter), None, None]);
        let point: FailPoint = "skip sync any 2".parse().unwrap();
        let hits: Vec<_> = (0..3).map(|_| point.at(Step::Sync, What::Segment)).collect();
        assert_eq!(hits, [None, Some(Action::Skip), Some(Action::Skip)]);
        assert_eq!(point.at(Step::Write, What::Segment), None);
    }

    #[test]
    fn what_is_no_fail_point_is_refused() {
        for text in ["", "kill sync any 1", "skip sync any", "skip sync any 0", "skip sync x 1"] {
            assert!(text.parse::<FailPoint>().is_err(), "{text}");
        }
    }
}
