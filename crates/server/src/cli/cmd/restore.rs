//! `courant restore`: creates a data directory from a backup.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use courant::backup::{self, Archive, Restored, Series};
use courant::inspect::Report;
use serde_json::json;

use crate::cli::cmd::check;
use crate::cli::folder_report::{plural, print};
use crate::cli::moment::{moment_text, parse_past};
use crate::cli::progress::Progress;
use crate::shell;

const HELP: &str = "\
The folder must be new or empty. Everything in it is verified before this says
that it is restored.

  courant restore /backups --data ./courant-data
  courant restore /backups --before \"yesterday 14:00\" --data ./courant-data

Exit codes:
  0  restored, and whole
  1  not restored, or damaged; the reason is on stderr
  2  wrong usage";

/// Make a data folder from a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Restore {
    /// A backup, a folder with some, of which the last is taken, or - for stdin
    #[arg(value_name = "FILE")]
    from: PathBuf,

    /// The folder to make
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Take the last backup before this moment, as in 14:05 or 2026-12-20 14:05
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    before: Option<u64>,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Restore {
    /// Restores, verifies, and says what there is.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let restored = self.unpack()?;
        let cannot = || format!("cannot check {}", self.data.display());
        let mut inspection = check::begin(&self.data).with_context(cannot)?;
        let report = check::read(&mut inspection).with_context(cannot)?;
        if report.is_whole() || self.json {
            print(&self.said(&report, &restored))?;
        }
        if !report.is_whole() {
            let data = shell::path(&self.data);
            bail!("the backup is damaged; `courant check {data}` says what can be saved of it");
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
            bail!("--before chooses among the backups of a folder: name the folder");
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
        let folder = self.from.display();
        match (all.iter().rfind(is_in_time), all.first(), self.before) {
            (Some(archive), ..) => Ok(archive),
            (None, Some(first), Some(before)) => bail!(
                "no backup in {folder} is from before {}: the first is of {}",
                moment_text(before),
                moment_text(first.created_ms())
            ),
            _ => bail!("there is no whole backup in {folder}"),
        }
    }

    fn said(&self, report: &Report, restored: &Restored) -> String {
        let ready: u64 = report.queues.iter().map(|queue| queue.ready).sum();
        let (created, config) = (moment_text(restored.created_ms), &restored.config);
        if self.json {
            let json = json!({"data": self.data, "created": created, "config": config,
                "queues": report.queues.len(), "messages": ready, "whole": report.is_whole()});
            return format!("{json}\n");
        }
        let queues = plural(report.queues.len() as u64, "queue", "queues");
        let messages = plural(ready, "message", "messages");
        let (data, argument) = (self.data.display(), shell::path(&self.data));
        let with = match config {
            Some(config) => format!(
                "its configuration is {}; look at it, then start the broker:\n    \
                 courant serve --config {} --data {argument}\n",
                config.display(),
                shell::path(config)
            ),
            None => format!("start the broker:\n    courant serve --data {argument}\n"),
        };
        format!("restored the backup of {created} into {data}: {queues}, {messages}\n{with}")
    }
}

/// The backups of a folder, the oldest first. Says which files it passes over: one of them may be
/// the backup that somebody counts on.
pub(crate) fn series(folder: &Path) -> anyhow::Result<Vec<Archive>> {
    let series = Series::read(folder)?;
    for error in &series.unusable {
        writeln!(io::stderr(), "courant: passed over: {error}")?;
    }
    Ok(series.archives)
}

/// The backups that may have what this one leaves out.
pub(crate) fn earlier_than(archive: &Archive) -> anyhow::Result<Vec<Archive>> {
    if !archive.is_incremental() {
        return Ok(Vec::new());
    }
    series(&archive.path().with_file_name("."))
}
