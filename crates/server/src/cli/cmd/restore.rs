//! `courant restore`: creates a data directory from a backup.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use courant::backup::{self, Archive, Restored, Series};
use serde_json::json;

use crate::cli::cmd::{check, copy};
use crate::cli::folder_report::{Contents, plural, print};
use crate::cli::moment::{moment_text, parse_past};
use crate::cli::progress::Progress;
use crate::serve::descriptors;
use crate::shell;

const HELP: &str = "\
The data directory must be new or empty. The command verifies all restored data
before it reports success.

Examples:
  courant restore /backups --data ./courant-data
  courant restore /backups --before \"yesterday 14:00\" --data ./courant-data

Exit codes:
  0  The backup was restored and is intact
  1  The restore failed or the backup is corrupt
  2  Invalid usage";

/// Restore a backup into a new data directory
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Restore {
    /// Backup file, directory of backups (the latest is used), or - for stdin
    #[arg(value_name = "FILE")]
    from: PathBuf,

    /// Data directory to restore into, which must be new or empty
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Restore the latest backup before this time, such as 14:05 or "2026-12-20 14:05"
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    before: Option<u64>,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Restore {
    /// Restores and verifies the backup, and prints a summary.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        copy::reject_url("restore", &self.from)?;
        copy::reject_url("restore", &self.data)?;
        descriptors::raise_limit();
        let restored = self.unpack()?;
        let cannot = || format!("cannot check {}", self.data.display());
        let (mut inspection, _) = check::begin(&self.data).with_context(cannot)?;
        let report = check::read(&mut inspection, false).with_context(cannot)?;
        if report.is_whole() || self.json {
            print(&self.said(&report, &restored))?;
        }
        if !report.is_whole() {
            let data = shell::path(&self.data);
            bail!("the backup is corrupt. Run `courant check {data}` to see what can be recovered");
        }
        Ok(())
    }

    fn unpack(&self) -> anyhow::Result<Restored> {
        let progress = Progress::new();
        let watch = &mut |at: backup::Progress| progress.show(at.done, at.of);
        if self.from.is_dir() {
            let all = series(&self.from)?;
            return Ok(backup::restore(self.chosen(&all)?, &all, &self.data, watch)?);
        }
        if self.before.is_some() {
            bail!(
                "--before selects one of several backups. Pass their directory instead of a file"
            );
        }
        if self.from.as_os_str() == "-" {
            return Ok(backup::restore_from(&mut io::stdin().lock(), &self.data, watch)?);
        }
        let archive = Archive::open(&self.from)?;
        Ok(backup::restore(&archive, &earlier_than(&archive)?, &self.data, watch)?)
    }

    fn chosen<'a>(&self, all: &'a [Archive]) -> anyhow::Result<&'a Archive> {
        let is_in_time =
            |archive: &&Archive| self.before.is_none_or(|before| archive.created_ms() <= before);
        let directory = self.from.display();
        match (all.iter().rfind(is_in_time), all.first(), self.before) {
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
                "queues": report.queue_count(), "messages": queued, "whole": report.is_whole()});
            return format!("{json}\n");
        }
        let queues = plural(report.queue_count(), "queue", "queues");
        let messages = plural(queued, "message", "messages");
        let (data, argument) = (self.data.display(), shell::path(&self.data));
        let with = match config {
            Some(config) => format!(
                "review the restored configuration in {}, and then start the broker:\n    \
                 courant serve --config {} --data {argument}\n",
                config.display(),
                shell::path(config)
            ),
            None => format!("start the broker:\n    courant serve --data {argument}\n"),
        };
        format!("restored the backup from {created} into {data}: {queues}, {messages}\n{with}")
    }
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
