//! `courant`: the broker and its command line, in one binary.
//!
//! This file parses, runs and turns the outcome into an exit code. `cmd` has one file per command,
//! `config` is the one table of options, `assemble` builds the broker with its doors, `session`
//! is how the commands use the client library, `item` and `table` are how they show what the broker
//! says.

use std::process::ExitCode;

mod assemble;
mod base64;
mod clock;
mod cmd;
mod config;
mod descriptors;
mod destination;
mod encoding;
mod endpoint;
#[cfg(feature = "testing")]
mod fail_point;
mod failure;
mod folder_report;
mod form;
mod input;
mod item;
mod log;
mod moment;
mod prepared;
mod progress;
mod quantity;
mod refused;
mod reload;
mod session;
mod signals;
mod table;
#[cfg(feature = "testing")]
mod test_clock;
mod verdict;

/// Runs the command that the arguments of this process name, and returns its exit code.
pub fn run() -> ExitCode {
    courant_protocols::tls::install_provider();
    match cmd::run(cmd::Cli::read()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log::print_error(&failure::sentence(&error));
            ExitCode::FAILURE
        }
    }
}
