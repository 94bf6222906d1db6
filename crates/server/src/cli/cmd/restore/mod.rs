//! `courant restore`: creates a data directory from a backup.

mod choice;
pub(super) mod purpose;
mod sharded;

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use courant::backup::{self, Archive, Restored, Series, ShardLabel};
use serde_json::json;

use crate::cli::cmd::{check, copy};
use crate::cli::folder_report::{Contents, plural, print};
use crate::cli::moment::{moment_text, parse_past};
use crate::cli::progress::Progress;
use crate::serve::descriptors;
use crate::shards::{self, Shards};
use crate::{drill, shell};

const HELP: &str = "\
The data directory must be new or empty. The command verifies all restored data
before it reports success.

A restored broker takes over the original's outboxes and push subscriptions. To
test a backup, use --drill. Without --drill or --no-drill, the command asks on a
terminal. In a script, it restores a fully working broker and lists what that
will start.

For a cluster with several shards, list the backup directories of enough nodes to
cover all shards. For each shard, the command compares the latest backups in these
directories, and uses the one with the most data. With --shard, or with the file
of one shard, it adds shards to a directory that has others of the same cluster.

Examples:
  courant restore /backups --drill --data ./drill
  courant restore /backups --data ./courant-data
  courant restore /backups --before \"yesterday 14:00\" --data ./courant-data
  courant restore /backups/mq-1 /backups/mq-4 --data ./courant-data

Exit codes:
  0  The backup was restored and is intact
  1  The restore failed or the backup is corrupt
  2  Invalid usage";

/// Restore a backup into a new data directory
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Restore {
    /// Backup file, directory of backups (the latest is used), or - for stdin
    #[arg(value_name = "FILE", required = true)]
    from: Vec<PathBuf>,

    /// Data directory to restore into, which must be new or empty
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Restore the latest backup before this time, such as 14:05 or "2026-12-20 14:05"
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    before: Option<u64>,

    /// Restore only these shards of a cluster that has several, such as 2,5
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    shard: Vec<u16>,

    /// Make a copy that acts on nothing outside itself, until `courant activate`
    #[arg(long)]
    drill: bool,

    /// Restore a fully working broker, without a question or a warning
    #[arg(long, conflicts_with = "drill")]
    no_drill: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Restore {
    /// Restores and verifies the backup, and prints a summary.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        for path in self.from.iter().chain([&self.data]) {
            copy::reject_url("restore", path)?;
        }
        descriptors::raise_limit();
        drill::fill(&self.data, self.wants_drill()?, || self.restore())
    }

    fn restore(&self) -> anyhow::Result<()> {
        let from = match &self.from[..] {
            [from] if Shards::find(shards::root_of(from))?.is_none() => from,
            _ => return sharded::from_directories(self),
        };
        if !self.shard.is_empty() {
            bail!("{} is not a directory with several shards. Remove --shard", from.display());
        }
        let source = self.source(from)?;
        if let Some(label) = source.shard() {
            return sharded::restore(self, label.count, &[(label.number, source)]);
        }
        let (restored, report) = source.restore(&self.data)?;
        if report.is_whole() || self.json {
            print(&self.said(&report, &restored))?;
        }
        self.warn_of_effects(restored.config.as_deref(), &report.pushes);
        verdict(&report, &self.data)
    }

    fn source(&self, from: &Path) -> anyhow::Result<Source> {
        if from.is_dir() {
            let all = series(from)?;
            return Ok(Source::File(self.chosen(from, &all)?.clone(), all));
        }
        if self.before.is_some() {
            bail!(
                "--before selects one of several backups. Pass their directory instead of a file"
            );
        }
        if from.as_os_str() == "-" {
            let mut start = Recorder(io::stdin(), Vec::new());
            let label = ShardLabel::read(&mut start)?;
            return Ok(Source::Stdin(start.1, label));
        }
        let archive = Archive::open(from)?;
        let earlier = earlier_than(&archive)?;
        Ok(Source::File(archive, earlier))
    }

    /// Returns the latest backup that `--before` allows.
    fn latest<'a>(&self, all: &'a [Archive]) -> Option<&'a Archive> {
        all.iter().rfind(|it| self.before.is_none_or(|before| it.created_ms() <= before))
    }

    fn chosen<'a>(&self, from: &Path, all: &'a [Archive]) -> anyhow::Result<&'a Archive> {
        let directory = from.display();
        match (self.latest(all), all.first(), self.before) {
            (Some(archive), ..) => Ok(archive),
            (None, Some(first), Some(before)) => bail!(
                "{directory} has no backup from before {}. The oldest is from {}",
                moment_text(before),
                moment_text(first.created_ms())
            ),
            _ => bail!("{directory} contains no complete backup"),
        }
    }

    fn said(&self, report: &Contents, restored: &Restored) -> String {
        let queued = report.queued();
        let (created, config) = (moment_text(restored.created_ms), &restored.config);
        if self.json {
            let json = json!({"data": self.data, "created": created, "config": config,
                "queues": report.queue_count(), "messages": queued, "whole": report.is_whole(),
                "drill": drill::is_drill(&self.data)});
            return format!("{json}\n");
        }
        let queues = plural(report.queue_count(), "queue", "queues");
        let messages = plural(queued, "message", "messages");
        let (data, argument) = (self.data.display(), shell::path(&self.data));
        let note = purpose::drill_note(&self.data);
        let with = match config {
            Some(config) => format!(
                "review the restored configuration in {}, and then start the broker:\n    \
                 courant serve --config {} --data {argument}\n",
                config.display(),
                shell::path(config)
            ),
            None => format!("start the broker:\n    courant serve --data {argument}\n"),
        };
        format!(
            "restored the backup from {created} into {data}: {queues}, {messages}\n{note}{with}"
        )
    }
}

/// One backup.
enum Source {
    /// A file, and the backups that it may depend on.
    File(Archive, Vec<Archive>),
    /// The input, with the bytes that were read to find its shard.
    Stdin(Vec<u8>, Option<ShardLabel>),
}

impl Source {
    fn shard(&self) -> Option<ShardLabel> {
        match self {
            Self::File(archive, _) => archive.shard(),
            Self::Stdin(_, label) => *label,
        }
    }

    /// Returns the backup's file, unless it comes from stdin.
    fn file(&self) -> Option<&Path> {
        match self {
            Self::File(archive, _) => Some(archive.path()),
            Self::Stdin(..) => None,
        }
    }

    /// Restores the backup into a directory, and reads all of it.
    fn restore(&self, to: &Path) -> anyhow::Result<(Restored, Contents)> {
        let progress = Progress::new();
        let watch = &mut |at: backup::Progress| progress.show(at.done, at.of);
        let restored = match self {
            Self::File(archive, others) => backup::restore(archive, others, to, watch)?,
            Self::Stdin(start, _) => {
                backup::restore_from(&mut start.as_slice().chain(io::stdin().lock()), to, watch)?
            }
        };
        drop(progress);
        let cannot = || format!("cannot check {}", to.display());
        let (mut inspection, _) = check::begin(to).with_context(cannot)?;
        Ok((restored, check::read(&mut inspection, false).with_context(cannot)?))
    }
}

/// A reader that keeps a copy of what it has returned.
struct Recorder<R>(R, Vec<u8>);

impl<R: Read> Read for Recorder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

/// Fails if the restored data is corrupt.
fn verdict(report: &Contents, data: &Path) -> anyhow::Result<()> {
    if !report.is_whole() {
        let data = shell::path(data);
        bail!("the backup is corrupt. Run `courant check {data}` to see what can be recovered");
    }
    Ok(())
}

/// Returns the backups in a directory, oldest first. It reports the files that it skips, because
/// one of them may be the backup that the user wants.
pub(crate) fn series(folder: &Path) -> anyhow::Result<Vec<Archive>> {
    let series = Series::read(folder)?;
    for error in &series.unusable {
        writeln!(io::stderr(), "courant: skipped an unusable backup: {error}")?;
    }
    Ok(series.archives)
}

/// Returns the backups that an incremental backup may depend on.
pub(crate) fn earlier_than(archive: &Archive) -> anyhow::Result<Vec<Archive>> {
    if !archive.is_incremental() {
        return Ok(Vec::new());
    }
    series(&archive.path().with_file_name("."))
}
