//! `courant cluster recover`: makes a node's data directory standalone after the majority is lost.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use courant::cluster::ShardSet;
use courant_cluster::{Recovered, is_member, shard_directory};

use crate::cli::cmd::check;
use crate::cli::folder_report::print;
use crate::cli::table::{Align, Table};
use crate::shards::{self, Shards};
use crate::shell;

const HELP: &str = "\
Use this command only if a majority of the nodes is permanently lost. Stop all
remaining nodes first. If several remain, run --dry-run on each, and recover the
one with the highest term, and among those the one with the highest last index.

Confirmed messages that had not reached this node are lost, and unconfirmed ones
can appear. Afterward, the directory starts as a standalone broker, or as the
first node of a new cluster whose other nodes are empty.

With several shards, compare each shard separately, and first collect all shards
in one node's directory. Copy DIR/shards/N from the node with the most recent
copy, or restore it with `courant restore --shard N`. The recovered directory
starts only as the first node of a cluster.

Examples:
  courant cluster recover --data /var/lib/courant --dry-run
  courant cluster recover --data /var/lib/courant
";

const CONSEQUENCE: &str = "Recovery removes this node from its cluster permanently. Confirmed \
                           messages that had not reached this node are lost";

/// Make a stopped node's data directory standalone after the majority is lost
#[derive(Debug, Args)]
#[command(after_help = HELP)]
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
        shards::reject_part(&self.data).with_context(cannot)?;
        if let Some(shards) = Shards::find(&self.data)? {
            return self.recover_shards(&shards).with_context(cannot);
        }
        print(&summary(&courant_cluster::describe(&self.data).with_context(cannot)?))?;
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            confirm(CONSEQUENCE)?;
        }
        courant_cluster::recover(&self.data).with_context(cannot)?;
        print(&format!(
            "\n{data} is now standalone. Start it without cluster options, or with them and with \
             empty data directories on all other nodes.\n"
        ))
    }

    fn recover_shards(&self, shards: &Shards) -> anyhow::Result<()> {
        let columns = [
            ("Shard", Align::Right),
            ("Term", Align::Right),
            ("Last index", Align::Right),
            ("Source", Align::Left),
        ];
        let (mut rows, mut failure, mut missing) = (Vec::new(), None, ShardSet::NONE);
        for shard in 0..shards.count {
            let described = shards.directory(shard).map(|it| describe(&self.data, shard, it));
            let [term, last_index, source] = match described {
                Ok(Ok(row)) => row,
                Ok(Err(error)) => {
                    let row = without_log(&format!("unusable: {error}"));
                    failure = failure.or(Some(error.context(format!("shard {shard}"))));
                    row
                }
                Err(_) if is_empty(&shard_directory(&self.data, shard)) => {
                    without_log("an empty directory, so all data of this shard is lost")
                }
                Err(_) => {
                    missing = missing.with(shard);
                    without_log("missing")
                }
            };
            rows.push([shard.to_string(), term, last_index, source]);
        }
        print(&Table::new(columns).text(rows))?;
        if let Some(failure) = failure {
            return Err(failure);
        }
        if self.dry_run {
            return Ok(());
        }
        if !missing.is_empty() {
            bail!(
                "nothing was changed, because the directory lacks {}. Copy shards/N from another \
                 node's directory, or restore it with `courant restore --shard N`",
                shards::names(missing)
            );
        }
        if !self.yes {
            confirm(CONSEQUENCE)?;
        }
        courant_cluster::recover(&self.data)?;
        print(&format!(
            "\nall shards in {} are recovered. Start this node with --cluster-shards {}, and the \
             other nodes with empty data directories.\n",
            shell::path(&self.data),
            shards.count
        ))
    }
}

/// Returns the term, the last index and the source of a shard's directory.
fn describe(data: &Path, shard: u16, directory: &Path) -> anyhow::Result<[String; 3]> {
    courant_cluster::check_place(data, shard)?;
    if !is_member(directory) {
        let (mut inspection, is_backup) = check::begin(directory)?;
        shards::check_records(directory, shard, &check::read(&mut inspection, is_backup)?.report)?;
        return Ok(without_log("a backup or an earlier recovery"));
    }
    let Recovered { term, last_index, address, .. } = courant_cluster::describe(directory)?;
    let last_index = last_index.map_or_else(|| "none".to_owned(), |index| index.to_string());
    Ok([term.to_string(), last_index, address])
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

fn without_log(source: &str) -> [String; 3] {
    ["-", "-", source].map(str::to_owned)
}

fn summary(node: &Recovered) -> String {
    let last_index = node.last_index.map_or_else(|| "none".to_owned(), |index| index.to_string());
    format!("Node        {}\nTerm        {}\nLast index  {last_index}\n", node.address, node.term)
}

pub(in crate::cli::cmd) fn confirm(consequence: &str) -> anyhow::Result<()> {
    let stdin = io::stdin();
    ensure!(stdin.is_terminal(), "nothing was changed. {consequence}. To confirm, add --yes");
    let _ = write!(io::stderr(), "\n{consequence}.\nType yes to continue: ");
    let mut answer = String::new();
    stdin.lock().read_line(&mut answer).context("cannot read the confirmation")?;
    ensure!(answer.trim().eq_ignore_ascii_case("yes"), "canceled, and nothing was changed");
    Ok(())
}
