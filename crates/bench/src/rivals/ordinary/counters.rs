//! Counts a server's kernel events with `perf stat`, which needs access to tracepoints.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::rivals::cost::thread_times;

/// A running `perf stat`.
pub(super) struct Counters(Child);

impl Counters {
    pub(super) fn start(pid: u32) -> Result<Counters> {
        let own: Vec<_> = thread_times(pid)?.keys().map(|id| format!("pid == {id}")).collect();
        // The flags exclude interrupts, which merely happen to run on one of the threads.
        let by_a_thread = format!("({}) && !(common_flags & 24)", own.join(" || "));
        let mut command = Command::new("perf");
        command.args(["stat", "-x,", "-p", &pid.to_string(), "-e", "raw_syscalls:sys_enter"]);
        command.args(["-e", "syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync"]);
        command.args(["-e", "sched:sched_switch", "--filter", "prev_state & 3"]);
        command.args(["-e", "sched:sched_waking", "--filter", &by_a_thread, "--", "cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start perf; install linux-perf")?;
        // The counters run from the time when `cat` responds until its input is closed.
        if let (Some(input), Some(output)) = (&mut child.stdin, &mut child.stdout) {
            writeln!(input)?;
            BufReader::new(output).read_line(&mut String::new())?;
        }
        Ok(Counters(child))
    }

    /// Returns the name and the value of each count. A thread change is a wakeup by another thread
    /// of the server.
    pub(super) fn stop(self) -> Result<[(&'static str, f64); 4]> {
        let text = String::from_utf8(self.0.wait_with_output()?.stderr)?;
        let counts = text.lines().filter_map(|line| line.split(',').next()?.parse().ok());
        let counts: Vec<f64> = counts.collect();
        ensure!(counts.len() == 5, "perf has failed: {text}");
        Ok([
            ("system calls", counts[0]),
            ("syncs", counts[1] + counts[2]),
            ("wakeups", counts[3]),
            ("thread changes", counts[4]),
        ])
    }
}
