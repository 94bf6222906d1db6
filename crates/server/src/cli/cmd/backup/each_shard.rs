//! Runs an offline command on each shard of a directory, and combines the results.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::cli::failure::{Coded, sentence};
use crate::cli::folder_report::print;
use crate::shards::Shards;

/// The exit code for backups that do not contain all shards.
const EXIT_INCOMPLETE: u8 = 3;

/// Collects the results of the shards. A shard that fails does not stop the others.
pub(crate) struct EachShard<'a> {
    shards: &'a Shards,
    is_json: bool,
    results: Vec<Value>,
    failures: Vec<String>,
}

impl<'a> EachShard<'a> {
    pub(crate) fn new(shards: &'a Shards, is_json: bool) -> Self {
        Self { shards, is_json, results: Vec::new(), failures: Vec::new() }
    }

    /// Prints a heading and runs the command, which returns its JSON and its verdict on the data.
    pub(crate) fn run(
        &mut self,
        shard: u16,
        command: impl FnOnce() -> anyhow::Result<(Value, anyhow::Result<()>)>,
    ) -> anyhow::Result<()> {
        if !self.is_json {
            print(&format!("{}Shard {shard}\n", if self.results.is_empty() { "" } else { "\n" }))?;
        }
        let (mut result, verdict) = command().unwrap_or_else(|error| (Value::Null, Err(error)));
        result["shard"] = shard.into();
        if let Err(error) = verdict {
            let error = sentence(&error);
            self.failures.push(format!("shard {shard}: {error}"));
            result["error"] = error.into();
        }
        self.results.push(result);
        Ok(())
    }

    /// Prints the JSON of all shards, and fails if any shard has failed.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        if self.is_json {
            let missing: Vec<_> = self.shards.missing().iter().collect();
            let json = json!({"shard_count": self.shards.count, "missing_shards": missing,
                "shards": self.results});
            print(&format!("{json}\n"))?;
        }
        ensure!(self.failures.is_empty(), "{}", self.failures.join("; "));
        Ok(())
    }
}

/// Returns the error for backups that lack shards.
pub(crate) fn incomplete(lack: impl std::fmt::Display) -> anyhow::Error {
    let message = format!("{lack}. A restore also needs a backup from a node that has the others");
    Coded { code: EXIT_INCOMPLETE, message }.into()
}
