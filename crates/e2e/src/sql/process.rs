//! Runs database programs so that none of them outlives the test.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, geteuid, kill_process};

use super::Kind;
use crate::watch::wait_until;

/// The user and group `nobody`.
const NOBODY: u32 = 65_534;

/// These ports are above those of the test clusters, and below those that the kernel assigns.
const PORTS: std::ops::Range<u16> = 31_000..32_700;

const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// Returns the user to run the server as, if the server does not accept the current user.
pub(super) fn other_user(kind: Kind) -> Option<u32> {
    (kind == Kind::Postgres && geteuid().is_root()).then_some(NOBODY)
}

/// Returns a command that the kernel ends when the thread that started it ends.
pub(super) fn command(kind: Kind, program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    if let Some(user) = other_user(kind) {
        command.args([format!("--reuid={user}"), format!("--regid={user}")]).arg("--clear-groups");
    }
    // On SIGQUIT, PostgreSQL ends its children and frees its shared memory.
    command.args(["--pdeathsig", if kind == Kind::Postgres { "QUIT" } else { "KILL" }]);
    command.arg(program).current_dir("/").stdin(Stdio::null());
    command
}

/// Runs a command to its end, and returns its standard output.
pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} ended with {}: {errors}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// A running server. A dedicated thread is its parent, so it survives the thread that asked for it.
#[derive(Debug)]
pub(super) struct Process {
    pid: Pid,
    parent: JoinHandle<()>,
}

impl Process {
    pub(super) fn spawn(mut command: Command) -> Result<Self> {
        let (sender, receiver) = sync_channel(1);
        let parent = std::thread::spawn(move || match command.spawn() {
            Ok(mut child) => {
                let _ = sender.send(Ok(Pid::from_child(&child)));
                let _ = child.wait();
            }
            Err(error) => drop(sender.send(Err(error))),
        });
        Ok(Self { pid: receiver.recv()?.context("cannot start setpriv")?, parent })
    }

    pub(super) fn is_running(&self) -> bool {
        !self.parent.is_finished()
    }

    pub(super) fn signal(&self, signal: Signal) {
        if self.is_running() {
            let _ = kill_process(self.pid, signal);
        }
    }

    /// Sends a signal to the process, and waits for it to end.
    pub(super) fn end(&self, signal: Signal) {
        if self.is_running() {
            let _ = kill_process(self.pid, signal);
            wait_until(ENDS_WITHIN, || !self.is_running());
        }
    }

    /// Sends SIGKILL to the process and its children, and waits until all have ended.
    pub(super) fn kill(&self) {
        let children = self.signal_all(Signal::KILL);
        wait_until(ENDS_WITHIN, || {
            !self.is_running() && children.iter().all(|child| status(*child).is_none())
        });
    }

    /// Sends a signal to the process and its children, and returns the children.
    pub(super) fn signal_all(&self, signal: Signal) -> Vec<Pid> {
        if !self.is_running() {
            return Vec::new();
        }
        // A stopped process starts no more children.
        let _ = kill_process(self.pid, Signal::STOP);
        wait_until(ENDS_WITHIN, || status(self.pid).is_none_or(|(state, _)| state == 'T'));
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let children: Vec<_> = entries
            .filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
            .filter(|pid| status(*pid).is_some_and(|(_, parent)| parent == Some(self.pid)))
            .collect();
        for child in &children {
            let _ = kill_process(*child, signal);
        }
        self.signal(signal);
        children
    }
}

/// Returns the state letter and the parent of a process, or `None` if it has ended.
fn status(pid: Pid) -> Option<(char, Option<Pid>)> {
    let text = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?.chars().next().filter(|state| *state != 'Z')?;
    Some((state, Pid::from_raw(fields.next()?.parse().ok()?)))
}

/// A loopback port that stays free while its server is down. A listener on the port below it keeps
/// other tests away.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) address: SocketAddr,
    _lock: TcpListener,
}

impl Port {
    pub(super) fn reserve() -> Result<Self> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let free = PORTS.step_by(2).find_map(|port| {
            let lock = bind(port)?;
            Some(Self { address: bind(port + 1)?.local_addr().ok()?, _lock: lock })
        });
        free.context("no loopback port is free")
    }
}
