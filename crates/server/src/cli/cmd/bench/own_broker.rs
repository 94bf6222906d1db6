//! A temporary broker for one benchmark. It runs this binary on a free loopback port, with a data
//! directory that is deleted afterward.
//!
//! The broker exits when its stdin closes, so it does not outlive this process even after a crash.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use courant_load::machine::file_system;

use crate::serve::banner::READY_ON;

/// The interval between checks for the broker's exit, and their number before it is killed.
const LOOK: (Duration, u32) = (Duration::from_millis(10), 1000);

/// A running broker.
#[derive(Debug)]
pub(super) struct OwnBroker {
    child: Child,
    folder: Folder,
    pub(super) address: String,
}

/// Removed when it is dropped.
#[derive(Debug)]
struct Folder(PathBuf);

impl Folder {
    fn new(parent: &Path) -> anyhow::Result<Self> {
        let tag = RandomState::new().hash_one(std::process::id());
        let path = parent.join(format!("courant-bench-{tag:016x}"));
        fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl OwnBroker {
    /// Starts it with its data inside `parent`, and waits until it serves.
    pub(super) fn start(parent: &Path) -> anyhow::Result<Self> {
        let folder = Folder::new(parent)?;
        let log = folder.0.join("log");
        let mut command =
            Command::new(std::env::current_exe().context("cannot find the courant executable")?);
        command
            .args(["serve", "--until-stdin-ends", "--native", "127.0.0.1:0", "--log", "warn"])
            .args(["--amqp", "off", "--mqtt", "off"])
            .arg("--data")
            .arg(folder.0.join("data"))
            // Its defaults are measured, not the options of a broker that runs here.
            .env_clear()
            // Ctrl-C in a terminal is for us: the loads end first.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?);
        let mut child = command.spawn().context("cannot start a temporary broker")?;
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        let ready = line.split_once(READY_ON).map(|(_, rest)| rest);
        let address = ready.and_then(|rest| rest.split(' ').next()).unwrap_or_default().to_owned();
        let broker = Self { child, folder, address };
        if broker.address.is_empty() {
            let reason = fs::read_to_string(&log).unwrap_or_default();
            bail!("the temporary broker did not start: {}", reason.trim());
        }
        Ok(broker)
    }

    /// The kind of file system that its data is on.
    pub(super) fn file_system(&self) -> Option<String> {
        file_system(&self.folder.0)
    }
}

impl Drop for OwnBroker {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let (every, times) = LOOK;
        for _ in 0..times {
            if !matches!(self.child.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(every);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
