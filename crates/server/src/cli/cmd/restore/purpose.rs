//! Decides whether a restore is a drill, and tells the user what its broker will do.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;

use super::Restore;
use crate::cli::folder_report::warn;
use crate::config::outside_effects;
use crate::drill;

/// An unattended script can have a terminal, and must not wait forever.
const ANSWER_WITHIN: Timespec = Timespec { tv_sec: 60, tv_nsec: 0 };
/// More pending input than this is not an early answer, but the next commands of a pasted runbook.
const ANSWER_BYTES_MAX: u64 = 5;
/// The most push subscriptions that the warning names.
const NAMED_MAX: usize = 20;

const EXPLANATION: &str = "\
A restored broker takes over the original's outboxes and push subscriptions.
A drill serves clients, but acts on nothing outside itself.
Without an answer in 60 seconds, the restore continues and is not a drill.";

impl Restore {
    /// Returns true for a drill. Without a flag, this asks the user if there is one.
    pub(super) fn wants_drill(&self) -> anyhow::Result<bool> {
        let (stdin, mut stderr) = (io::stdin(), io::stderr());
        // A background job would be stopped if it read from its terminal.
        let has_user = stdin.is_terminal()
            && stderr.is_terminal()
            && io::stdout().is_terminal()
            && rustix::io::ioctl_fionread(&stdin).unwrap_or(0) <= ANSWER_BYTES_MAX
            && !tcgetpgrp(&stdin).is_ok_and(|group| group != getpgrp())
            && !self.json
            && self.from.iter().all(|it| it.as_os_str() != "-");
        if self.drill || self.no_drill || !has_user || drill::has_data(&self.data) {
            return Ok(self.drill);
        }
        writeln!(stderr, "{EXPLANATION}")?;
        loop {
            write!(stderr, "Is this a drill, to test the backup? [y/n] ")?;
            let mut answer = String::new();
            if poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&ANSWER_WITHIN))? == 0
                || stdin.read_line(&mut answer)? == 0
            {
                writeln!(stderr)?;
                return Ok(false);
            }
            match answer.trim().to_lowercase().as_str() {
                "y" | "yes" => return Ok(true),
                "n" | "no" => return Ok(false),
                _ => {}
            }
        }
    }

    /// Lists what an active copy will start, unless the user has asked for one with a flag.
    pub(super) fn warn_of_effects(&self, config: Option<&Path>, pushes: &[(String, String)]) {
        if drill::is_drill(&self.data) {
            if self.no_drill {
                warn(&format!(
                    "the directory is a drill until `{}`",
                    drill::activation(&self.data)
                ));
            }
            return;
        }
        let unknown = "the outbox relays of its configuration, if any, which take and delete rows";
        let mut effects =
            config.and_then(outside_effects).unwrap_or_else(|| vec![unknown.to_owned()]);
        for (namespace, name) in pushes.iter().take(NAMED_MAX) {
            effects.push(format!("the push subscription {name:?} in namespace {namespace:?}"));
        }
        if pushes.len() > NAMED_MAX {
            effects.push(format!("further push subscriptions, {} in total", pushes.len()));
        }
        if !self.no_drill && !effects.is_empty() {
            warn(&format!(
                "a broker on this copy will start: {}. If the original broker still runs, do not \
                 start this one, and restore with --drill instead",
                effects.join("; ")
            ));
        }
    }
}

/// Returns the lines that explain a drill, or nothing for an active directory.
pub(crate) fn drill_note(data: &Path) -> String {
    if !drill::is_drill(data) {
        return String::new();
    }
    format!(
        "this copy is a drill: it serves clients on ports of its own, and acts on nothing outside \
         itself.\nto replace the original broker with it, stop both and run `{}`\n",
        drill::activation(data)
    )
}
