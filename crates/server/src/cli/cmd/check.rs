//! `courant check`: verifies a data directory or a backup, and reports how a broker would handle
//! any corruption.
//!
//! The result goes to stdout. Progress goes to stderr, and only if that is a terminal.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use courant::backup::{Archive, Series, ShardLabel};
use courant::inspect::{Fault, Inspection, Outcome, SetAside};
use serde_json::{Value, json};

use crate::cli::cmd::backup::each_shard::{self, EachShard};
use crate::cli::cmd::{copy, restore};
use crate::cli::folder_report::{self, Contents, id, plural, size};
use crate::cli::progress::Progress;
use crate::shards::{self, Shards};
use crate::shell;

const HELP: &str = "\
Stop the broker first. This command reads and verifies all data, and changes
nothing unless you pass --quarantine. That option moves the corrupt parts to
DIR/quarantine-N, with a file that describes them, and keeps everything else.

You can also check a backup file. For a directory of backups, the command checks
the latest one. The directory of a cluster node cannot be quarantined, because
the node repairs itself from the other nodes.

If the directory has several shards, the command checks each of them, and names
those that are missing.

Examples:
  courant check /var/lib/courant
  courant check /backups

Exit codes:
  0  The data is intact, or the broker can start after --quarantine
  1  The data is corrupt or could not be checked
  2  Invalid usage
  3  The backups are intact, but do not contain all shards";

/// Verify a data directory or a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Check {
    /// Data directory of a stopped broker, a backup file, or a directory of backups
    #[arg(value_name = "DIR")]
    folder: PathBuf,

    /// Move corrupt data to a quarantine directory, so that the broker can start
    #[arg(long)]
    quarantine: bool,

    /// Check only this shard of a directory that has several
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u16>,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Check {
    /// Checks the directory and prints the result. Corruption is an error.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        copy::reject_url("check", &self.folder)?;
        let root = shards::root_of(&self.folder);
        if let Some(shard) = self.shard {
            return self.check_one(&shards::select(root, shard)?, Some(shard));
        }
        let Some(shards) = Shards::find(root)? else {
            warn_of_one_shard(root);
            return self.check_one(root, None);
        };
        let mut each = EachShard::new(&shards, self.json);
        for (shard, path) in &shards.present {
            each.run(*shard, || self.check(path, Some(*shard)))?;
        }
        each.finish()?;
        match shards.lack() {
            // A node stores only its own replicas.
            Some(lack) if courant_cluster::is_member(root) => folder_report::warn(&lack),
            Some(lack) => return Err(each_shard::incomplete(lack)),
            None => {}
        }
        Ok(())
    }

    fn check_one(&self, path: &Path, shard: Option<u16>) -> anyhow::Result<()> {
        let (json, verdict) = self.check(path, shard)?;
        if self.json {
            folder_report::print(&format!("{json}\n"))?;
        }
        verdict
    }

    /// Checks one WAL, and prints the result unless JSON was requested. Returns the result as JSON,
    /// and an error if the data is corrupt. `shard` is the one that belongs at the path.
    fn check(
        &self,
        path: &Path,
        shard: Option<u16>,
    ) -> anyhow::Result<(Value, anyhow::Result<()>)> {
        let cannot = || format!("cannot check {}", path.display());
        if self.quarantine && backup_at(path).with_context(cannot)?.is_some() {
            bail!(
                "--quarantine cannot modify a backup. Restore it first, and then check the \
                 restored directory"
            );
        }
        if self.quarantine && courant_cluster::is_member(path) {
            bail!(
                "--quarantine cannot modify {}, because it belongs to a cluster node and would \
                 then differ from the other nodes. Start the node, and it repairs itself from them",
                path.display()
            );
        }
        let (mut inspection, is_backup) = begin(path).with_context(cannot)?;
        let mut report = read(&mut inspection, is_backup).with_context(cannot)?;
        if let Some(shard) = shard {
            shards::check_records(path, shard, &report)?;
            courant_cluster::check_place(shards::root_of(&self.folder), shard)?;
        }
        let mut set_aside = None;
        if self.quarantine && report.needs_quarantine() {
            let into = free_folder(path);
            let set = inspection.set_aside(&report, &into).with_context(cannot)?;
            set_aside = Some((into, set));
            if !self.json {
                folder_report::print(&summary(&report, None))?;
            }
            inspection = Inspection::begin(path).with_context(cannot)?;
            report = read(&mut inspection, false).with_context(cannot)?;
        }
        let mut json = Value::Null;
        if self.json {
            json = folder_report::json(&report);
            if let Some((into, set)) = &set_aside {
                json["set_aside"] = json!({"folder": into, "files": set.files, "bytes": set.bytes,
                    "rewritten": set.rewritten, "removed": set.removed});
            }
        } else {
            show(&report, set_aside.as_ref(), path)?;
        }
        Ok((json, self.verdict(&report, path)))
    }

    fn verdict(&self, report: &Contents, path: &Path) -> anyhow::Result<()> {
        let starts = report.unknown.is_none() && !report.needs_quarantine();
        if report.is_whole() || self.quarantine && starts {
            return Ok(());
        }
        let (places, directory) = (report.log.faults.len() as u64, path.display());
        ensure!(places != 0, "{directory} is corrupt: its queues cannot be recovered");
        bail!("{directory} is corrupt in {}", plural(places, "place", "places"));
    }
}

fn show(report: &Contents, set: Option<&(PathBuf, SetAside)>, path: &Path) -> anyhow::Result<()> {
    let mut text = String::new();
    if let Some((into, set)) = set {
        let _ = writeln!(
            text,
            "\nquarantined in {}: {}, {}\nmessages whose acks were in these ranges may be \
             redelivered\n\nafter the quarantine:\n",
            into.display(),
            plural(set.files.len() as u64, "range", "ranges"),
            size(set.bytes)
        );
    }
    text.push_str(&summary(report, Some(path)));
    folder_report::print(&text)
}

/// Returns the first `quarantine-N` that does not exist.
fn free_folder(path: &Path) -> PathBuf {
    let named = |number: u32| path.join(format!("quarantine-{number}"));
    (1..u32::MAX).map(named).find(|folder| !folder.exists()).unwrap_or_else(|| named(0))
}

/// Returns the backup in a file, or the latest one in a directory that has no WAL.
fn backup_at(path: &Path) -> anyhow::Result<Option<Archive>> {
    if path.is_file() {
        return Ok(Some(Archive::open(path)?));
    }
    let Ok(entries) = path.read_dir() else { return Ok(None) };
    let mut names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    if names.any(|name| name.starts_with("manifest") || name.ends_with(".segment")) {
        return Ok(None);
    }
    let mut series = Series::read(path)?;
    // An unusable file may be the latest backup, so checking an older one would mislead.
    series.unusable.pop().map_or_else(|| Ok(series.archives.pop()), |error| Err(error.into()))
}

/// Warns if the path, which the user has named, is the backup of only one shard.
pub(crate) fn warn_of_one_shard(path: &Path) {
    if let Ok(Some(archive)) = backup_at(path)
        && let Some(ShardLabel { number, count, .. }) = archive.shard()
    {
        folder_report::warn(&format!(
            "this backup contains only shard {number} (of {count} shards)"
        ));
    }
}

/// Opens a data directory, or the one inside a backup. The flag is true for a backup.
pub(crate) fn begin(path: &Path) -> anyhow::Result<(Inspection, bool)> {
    crate::serve::descriptors::raise_limit();
    let Some(archive) = backup_at(path)? else { return Ok((Inspection::begin(path)?, false)) };
    let disk = archive.disk(&restore::earlier_than(&archive)?)?;
    Ok((Inspection::begin_on(&disk)?, true))
}

/// Reads everything, with progress on a terminal.
pub(crate) fn read(inspection: &mut Inspection, is_backup: bool) -> anyhow::Result<Contents> {
    let (total, mut done, progress) = (inspection.bytes(), 0, Progress::new());
    let report = inspection.run(&mut |bytes| {
        done += bytes;
        progress.show(done, total);
    });
    Ok(Contents {
        report: report?,
        details: inspection.queue_details().to_vec(),
        pushes: inspection.push_subscriptions().to_vec(),
        is_backup,
    })
}

/// Formats a report. It ends with advice if `path`, which was checked, is given.
fn summary(report: &Contents, path: Option<&Path>) -> String {
    let mut text = String::new();
    let _ = write_summary(&mut text, report);
    if let Some(path) = path.filter(|_| !report.is_whole()) {
        let _ = write_remedy(&mut text, report, path);
    }
    text
}

fn write_summary(text: &mut String, report: &Contents) -> std::fmt::Result {
    let bytes = report.log.segments.iter().map(|segment| segment.used_bytes).sum();
    let segments = plural(report.log.segments.len() as u64, "segment", "segments");
    let records = plural(report.records, "record", "records");
    writeln!(text, "WAL       {segments}, {}, {records}, {}", size(bytes), ending(report))?;
    match &report.snapshot {
        Some(snapshot) => {
            let pages = plural(snapshot.pages, "page", "pages");
            writeln!(text, "snapshot  {pages}, covers the WAL up to {}", id(snapshot.covers))?;
        }
        None => writeln!(text, "snapshot  none")?,
    }
    if report.unknown.is_none() {
        let queues = plural(report.queue_count(), "queue", "queues");
        writeln!(text, "queues    {queues}, {}", plural(report.queued(), "message", "messages"))?;
    }
    if let Some(torn) = &report.log.torn {
        writeln!(
            text,
            "note      {}, offset {}: an incomplete write of {} was never confirmed and will be \
             discarded at startup",
            torn.file,
            torn.offset,
            plural(torn.bytes, "byte", "bytes")
        )?;
    }
    if report.is_whole() {
        return writeln!(text, "\nintact: no corruption found");
    }
    for fault in &report.log.faults {
        writeln!(text)?;
        write_fault(text, report, fault)?;
    }
    write_lost(text, report)
}

fn ending(report: &Contents) -> &'static str {
    // A backup never records a shutdown, and neither does a directory that was restored from one.
    match (report.is_backup, report.log.clean) {
        (true, _) => "from a backup",
        (false, true) => "clean shutdown",
        (false, false) => "unclean shutdown or restored backup",
    }
}

fn write_fault(text: &mut String, report: &Contents, fault: &Fault) -> std::fmt::Result {
    let at = &fault.at;
    let bytes = plural(at.bytes, "byte", "bytes");
    writeln!(text, "{}, offset {}: {} ({bytes})", at.file, at.offset, fault.why)?;
    for line in folder_report::concerned(report, fault) {
        writeln!(text, "    {line}")?;
    }
    let outcome = match fault.outcome {
        Outcome::Mended => "the broker repairs this at startup, and nothing is lost",
        Outcome::Unseen => "the broker starts, and detects this only when it reads the data",
        Outcome::Reported => {
            "the broker starts, and removes the message from its queues as corrupt"
        }
        Outcome::Refused => "the broker cannot start",
    };
    writeln!(text, "    {outcome}")
}

fn write_lost(text: &mut String, report: &Contents) -> std::fmt::Result {
    if let Some(unknown) = &report.unknown {
        writeln!(text, "\ncannot determine the contents of the queues: {unknown}")?;
    }
    let hurt = report.each_queue().filter(|(it, _)| it.lost_count > 0 || it.unread.is_some());
    for (queue, details) in hurt {
        let name = folder_report::queue_name(queue, details);
        let all = plural(folder_report::messages(queue, details), "message", "messages");
        writeln!(text)?;
        if queue.lost_count > 0 {
            writeln!(text, "queue {name}: {} of {all} cannot be read:", queue.lost_count)?;
            let ids: Vec<String> = queue.lost.iter().map(|lost| id(*lost)).collect();
            let more = if queue.lost_count > ids.len() as u64 { " …" } else { "" };
            writeln!(text, "    {}{more}", ids.join(" "))?;
        }
        if let Some(unread) = &queue.unread {
            writeln!(text, "queue {name}: cannot read the index of its {all}: {unread}")?;
        }
    }
    Ok(())
}

fn write_remedy(text: &mut String, report: &Contents, path: &Path) -> std::fmt::Result {
    if courant_cluster::is_member(path) {
        return writeln!(
            text,
            "\nthis directory belongs to a cluster node, so the outcomes above do not apply. Start \
             the node, and it repairs itself from the other nodes"
        );
    }
    let is_mended = |fault: &Fault| fault.outcome == Outcome::Mended;
    if report.unknown.is_none() && report.log.faults.iter().all(is_mended) {
        return writeln!(text, "\nthe broker can start");
    }
    if !report.needs_quarantine() {
        let effect = "It removes unreadable messages and counts them as corrupt.";
        return writeln!(text, "\nthe broker can start. {effect}");
    }
    if report.is_backup {
        writeln!(
            text,
            "\nuse another backup if you have one. Otherwise, restore this one and run:"
        )?;
        return writeln!(text, "    courant check DIR --quarantine");
    }
    writeln!(text, "\nrestore a backup if you have one. Otherwise, quarantine the corrupt data:")?;
    writeln!(text, "    courant check {} --quarantine", shell::path(path))
}
