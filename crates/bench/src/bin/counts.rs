//! Runs one hot path for a number of messages, for `cargo xtask counts`.

use std::io::Write as _;

use anyhow::{Context, Result, bail};
use courant_bench::path;

fn main() -> Result<()> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [flag] if flag == "--list" => {
            let mut out = std::io::stdout().lock();
            for (name, _) in path::PATHS {
                writeln!(out, "{name}")?;
            }
            Ok(())
        }
        [name, messages] => path::run(name, messages.parse().context("MESSAGES is not a number")?),
        _ => bail!("usage: counts --list, or counts PATH MESSAGES"),
    }
}
