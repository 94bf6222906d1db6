//! `courant`: the broker and its command line, in one binary.
//!
//! This file parses, runs and turns the outcome into an exit code. `cmd` has one file per command,
//! `config` is the one table of options, `assemble` builds the broker with its doors, `session`
//! is how the commands use the client library, `item` and `table` are how they show what the broker
//! says.

use std::process::ExitCode;

mod base64;
mod cli;
mod clock;
mod config;
mod encoding;
mod import;
mod quantity;
mod serve;

/// Runs the command that the arguments of this process name, and returns its exit code.
pub fn run() -> ExitCode {
    courant_protocols::tls::install_provider();
    match cli::cmd::run(cli::cmd::Cli::read()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            serve::log::print_error(&cli::failure::sentence(&error));
            ExitCode::FAILURE
        }
    }
}
