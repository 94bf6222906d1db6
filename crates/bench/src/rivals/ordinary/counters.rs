//! Counts a server's kernel events with `perf stat`, which needs access to tracepoints.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::rivals::cost::thread_times;

/// A running `perf stat`.
pub(crate) struct Counters(Child);

impl Counters {
    pub(crate) fn start(pids: &[u32]) -> Result<Counters> {
        let threads = pids.iter().map(|it| thread_times(*it)).collect::<Result<Vec<_>>>()?;
        let own: Vec<_> = threads.iter().flatten().map(|(id, _)| format!("pid == {id}")).collect();
        let pids: Vec<_> = pids.iter().map(u32::to_string).collect();
        // The flags exclude interrupts, which merely happen to run on one of the threads.
        let by_a_thread = format!("({}) && !(common_flags & 24)", own.join(" || "));
        let mut command = Command::new("perf");
        command.args(["stat", "-x,", "-p", &pids.join(","), "-e", "raw_syscalls:sys_enter"]);
        command.args(["-e", "syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync"]);
        command.args(["-e", "sched:sched_switch", "--filter", "prev_state & 3"]);
        command.args(["-e", "sched:sched_waking", "--filter", &by_a_thread]);
        command.args(["-e", "instructions", "--", "cat"]);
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
    /// of the server. Many virtual machines cannot count instructions.
    pub(crate) fn stop(self) -> Result<Vec<(&'static str, f64)>> {
        let text = String::from_utf8(self.0.wait_with_output()?.stderr)?;
        let counts = text.lines().filter_map(|line| line.split(',').next()?.parse().ok());
        let counts: Vec<f64> = counts.collect();
        ensure!(counts.len() >= 5, "perf has failed: {text}");
        let mut all = vec![
            ("system calls", counts[0]),
            ("syncs", counts[1] + counts[2]),
            ("wakeups", counts[3]),
            ("thread changes", counts[4]),
        ];
        all.extend(counts.get(5).map(|count| ("instructions", *count)));
        Ok(all)
    }
}
