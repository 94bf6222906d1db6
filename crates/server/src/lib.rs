//! The `courant` program: the broker and its command line. This library has no stable API.
//!
//! `config/` reads the configuration, `serve/` runs the broker, `cli/` has the commands, `sql/`
//! relays outbox tables, and `import/` translates the files of other brokers.

use std::process::ExitCode;

mod cli;
mod clock;
mod cluster_options;
mod config;
mod drill;
mod encoding;
mod import;
mod platform;
mod quantity;
mod serve;
mod shards;
mod shell;
mod sql;
mod visible;

/// Runs the command that the arguments of this process name, and returns its exit code.
pub fn run() -> ExitCode {
    courant_protocols::tls::install_provider();
    match cli::cmd::run(cli::cmd::Cli::read()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            serve::log::print_error(&cli::failure::sentence(&error));
            cli::failure::exit_code(&error)
        }
    }
}
