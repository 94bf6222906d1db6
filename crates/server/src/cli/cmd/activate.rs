//! `courant activate`: turns a drill into an ordinary data directory.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use serde_json::json;

use crate::cli::cmd::copy;
use crate::cli::folder_report::print_either;
use crate::serve::descriptors;
use crate::{drill, shards, shell};

const HELP: &str = "\
Stop the drill's broker and the original one first. From its next start, the
broker runs its push subscriptions and uses all of its configuration, including
outboxes. Changes that clients made during the drill remain.

Examples:
  courant activate --data ./restored

Exit codes:
  0  The directory is active, or already was
  1  The directory has no data, is in use, or cannot be changed
  2  Invalid usage";

/// Turn a restore drill into a fully working broker
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Activate {
    /// Data directory of the drill
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Activate {
    /// Ends the drill, and prints what the next start will do.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (data, name) = (&self.data, self.data.display());
        copy::reject_url("activate", data)?;
        shards::reject_part(data)?;
        ensure!(
            drill::has_data(data),
            "cannot activate {name}: it has no readable broker data. Pass the directory that you \
             restored into"
        );
        let was_drill = drill::is_drill(data);
        let text = if was_drill {
            descriptors::raise_limit();
            drill::activate(data).with_context(|| format!("cannot activate {name}"))?;
            format!(
                "activated {name}. From its next start, the broker runs its push subscriptions and \
                 uses all of its configuration, including outboxes\n\
                 if storage.url is set, the broker uses that database and ignores this directory. \
                 Unset it, or point it to an empty database and first run: courant copy {} URL\n",
                shell::path(data)
            )
        } else {
            format!("{name} is already active\n")
        };
        print_either(self.json, &json!({"data": name.to_string(), "activated": was_drill}), &text)
    }
}
