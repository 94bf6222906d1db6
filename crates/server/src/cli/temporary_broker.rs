//! A temporary broker for a benchmark or the demo. It runs this binary on loopback, with a data
//! directory that is deleted afterward.
//!
//! The broker exits and deletes the directory when its stdin closes, so neither outlives this
//! process even after a crash.

use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};

use crate::platform;
use crate::serve::banner::READY_ON;

/// The address that selects a free port.
pub(crate) const FREE_PORT: &str = "127.0.0.1:0";

/// The file with the broker's stderr. Its name also identifies a temporary broker's directory.
const LOG: &str = "temporary-broker.log";

/// The interval between checks for the broker's exit, and their number before it is killed.
const EXIT_CHECKS: (Duration, u32) = (Duration::from_millis(10), 1000);

/// A running broker.
#[derive(Debug)]
pub(crate) struct TemporaryBroker {
    child: Child,
    directory: Directory,
    /// The name and the address of each protocol that has a listener.
    addresses: Vec<(String, String)>,
}

/// A directory that is removed when it is dropped.
#[derive(Debug)]
struct Directory(PathBuf);

impl Directory {
    fn new(parent: &Path, purpose: &str) -> anyhow::Result<Self> {
        let tag = RandomState::new().hash_one(std::process::id());
        let path = parent.join(format!("courant-{purpose}-{tag:016x}"));
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl TemporaryBroker {
    /// Starts a broker with these flags of `serve`, and waits until it is ready. Its directory is
    /// in `parent`, and has `purpose` in its name.
    pub(crate) fn start(parent: &Path, purpose: &str, flags: &[&str]) -> anyhow::Result<Self> {
        let directory = Directory::new(parent, purpose)?;
        let mut command =
            Command::new(std::env::current_exe().context("cannot find the courant executable")?);
        command
            .args(["serve", "--until-stdin-ends", "--temporary", "--log", "warn"])
            .args(flags)
            .current_dir(&directory.0)
            // The variables of a real broker must not apply.
            .env_clear()
            // Ctrl-C reaches only this process, which stops its clients first.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(directory.0.join(LOG))?);
        let mut child = command.spawn().context("cannot start a temporary broker")?;
        let lines = child.stdout.take().into_iter().flat_map(|it| BufReader::new(it).lines());
        let addresses = lines.map_while(|line| listener_of(&line.ok()?)).collect();
        let broker = Self { child, directory, addresses };
        if broker.addresses.is_empty() {
            bail!("the temporary broker did not start: {}", broker.log());
        }
        Ok(broker)
    }

    /// Returns the address of `native`, `amqp`, `mqtt` or `http`, or "" if it has no listener.
    pub(crate) fn address(&self, protocol: &str) -> &str {
        self.addresses.iter().find(|(name, _)| name == protocol).map_or("", |(_, address)| address)
    }

    /// Returns the directory with the data and the log.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory.0
    }

    /// Returns true if the broker has exited.
    pub(crate) fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns the broker's warnings and errors.
    pub(crate) fn log(&self) -> String {
        let log = fs::read_to_string(self.directory.0.join(LOG)).unwrap_or_default();
        let problems: Vec<_> = log.lines().filter(|line| !line.contains(" INFO ")).collect();
        problems.join("\n")
    }
}

/// Runs in the broker's process as it exits, and deletes its directory if stdin is closed.
/// Otherwise the parent process still needs the log, and deletes the directory later.
pub(crate) fn clean_up_if_abandoned() {
    if platform::is_closed(std::io::stdin()) == Ok(true) && Path::new(LOG).is_file() {
        drop(std::env::current_dir().map(Directory));
    }
}

/// Returns the protocol and the address in a ready line.
fn listener_of(line: &str) -> Option<(String, String)> {
    let (protocol, rest) = line.split_once(READY_ON)?;
    let address = rest.split(' ').next()?.trim_end_matches(':');
    Some((protocol.to_owned(), address.to_owned()))
}

impl Drop for TemporaryBroker {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let (every, times) = EXIT_CHECKS;
        for _ in 0..times {
            if self.has_exited() {
                return;
            }
            std::thread::sleep(every);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
