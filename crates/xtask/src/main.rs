//! The project's checks and chores. `CONTRIBUTING.md` explains when to use which. Not shipped.

mod campaigns;
mod checks;
mod clients;
mod counts;
mod dashboard;
mod debian;
mod deny;
mod fuzz;
mod musl;
mod openapi;
mod package;
mod packages;
mod process;
mod proto;
mod rivals;
mod sdk;
mod side_build;

mod source;
mod sql;
mod steps;
mod tidy;
mod tools;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use process::Outcome;
use steps::Selection;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks and chores of the Courant workspace")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check formatting, STYLE.md, shell scripts, dependencies and Rust lints
    Lint(Selection),
    /// Run the checks that need tools besides Rust, and install those tools
    External(Selection),
    /// Run the slow checks against the release build: campaigns, fuzzing, packages, containers
    Soak(Selection),
    /// Apply clippy's fixes, regenerate the generated pages, and format the code
    Fix,
    /// Compile proto/courant/v1/courant.proto to the committed Rust code and descriptors
    Proto,
    /// Check the house rules (STYLE.md)
    Tidy,
    /// Count the code lines of the shipped crates, without blank lines, comments and tests
    Lines {
        /// Another clone or worktree than this one
        folder: Option<PathBuf>,
    },
    /// Check licences, bans, sources and advisories of the dependencies
    Deny,
    /// Instructions per message on the hot paths, against crates/bench/counts.toml
    Counts(counts::CountsOptions),
    /// Run the fuzz targets, from the corpus in fuzz/corpus
    Fuzz(fuzz::FuzzOptions),
    /// Run the broker and its cluster in virtual time, from a seed
    #[command(disable_help_flag = true)]
    Sim {
        /// The options of the simulator, which `--help` lists, and `--release`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Install other brokers, and measure them and the binary side by side
    Rivals(rivals::RivalsOptions),
    /// Make the Debian package, in target/debian
    Deb,
    /// Build a binary that needs no library, target/static/courant
    Static,
    /// Any campaign of campaigns.rs, with its options
    #[command(external_subcommand)]
    Campaign(Vec<String>),
}

fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Lint(selection) => steps::run(checks::lint::STEPS, &selection),
        Command::External(selection) => steps::run(checks::external::STEPS, &selection),
        Command::Soak(selection) => {
            steps::run_in_phases(checks::soak::PHASES, checks::soak::LANES, &selection)
        }
        Command::Fix => checks::lint::fix(),
        Command::Proto => proto::generate(),
        Command::Tidy => tidy::run(),
        Command::Lines { folder } => {
            folder.map_or_else(workspace::root, Ok).and_then(|root| tidy::count(&root))
        }
        Command::Deny => deny::run().map(|outcome| outcome.print("deny")),
        Command::Counts(options) => counts::run(&options),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Sim { arguments } => checks::sim::run(&arguments),
        Command::Rivals(options) => rivals::run(&options),
        Command::Deb => debian::build(),
        Command::Static => musl::build(),
        Command::Campaign(arguments) => campaigns::run(&arguments).and_then(Outcome::whole),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
