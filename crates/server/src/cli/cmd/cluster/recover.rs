//! `courant cluster recover`: makes a node's data directory standalone after the majority is lost.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use courant_cluster::Recovered;

use crate::cli::cmd::COMMON_EXIT_CODES;
use crate::cli::folder_report::print;
use crate::shell;

const HELP: &str = "\
Use this command only if a majority of the nodes is permanently lost. Stop all
remaining nodes first. If several remain, run --dry-run on each, and recover the
one with the highest term, and among those the one with the highest last index.

Confirmed messages that had not reached this node are lost, and unconfirmed ones
can appear. Afterward, the directory starts as a standalone broker, or as the
first node of a new cluster whose other nodes are empty.

Examples:
  courant cluster recover --data /var/lib/courant --dry-run
  courant cluster recover --data /var/lib/courant
";

const CONSEQUENCE: &str = "Recovery removes this node from its cluster permanently. Confirmed \
                           messages that had not reached this node are lost";

/// Make a stopped node's data directory standalone after the majority is lost
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(super) struct Recover {
    /// Data directory of the stopped node
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Show how recent the node's data is, and change nothing
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,

    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Recover {
    /// Describes the directory, and recovers it after a confirmation.
    pub(super) fn run(&self) -> anyhow::Result<()> {
        crate::serve::descriptors::raise_limit();
        let data = shell::path(&self.data);
        let cannot = || format!("cannot recover {data}");
        print(&summary(&courant_cluster::describe(&self.data).with_context(cannot)?))?;
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            confirm()?;
        }
        courant_cluster::recover(&self.data).with_context(cannot)?;
        print(&format!(
            "\n{data} is now standalone. Start it without cluster options, or with them and with \
             empty data directories on all other nodes.\n"
        ))
    }
}

fn summary(node: &Recovered) -> String {
    let last_index = node.last_index.map_or_else(|| "none".to_owned(), |index| index.to_string());
    format!("Node        {}\nTerm        {}\nLast index  {last_index}\n", node.address, node.term)
}

fn confirm() -> anyhow::Result<()> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        bail!("nothing was changed. {CONSEQUENCE}. To confirm, add --yes");
    }
    let _ = write!(io::stderr(), "\n{CONSEQUENCE}.\nType yes to continue: ");
    let mut answer = String::new();
    stdin.lock().read_line(&mut answer).context("cannot read the confirmation")?;
    if !answer.trim().eq_ignore_ascii_case("yes") {
        bail!("canceled, and nothing was changed");
    }
    Ok(())
}
