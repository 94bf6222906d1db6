//! `courant inspect`: shows the contents of a data directory.

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use courant::inspect::{Inspection, QueueDetails, QueueSeen, RecordSeen, Report};
use serde_json::Value;

use crate::cli::cmd::backup::each_shard::EachShard;
use crate::cli::cmd::{check, copy};
use crate::cli::folder_report::{self, Contents, id, plural, size};
use crate::cli::item;
use crate::cli::table::{Align, Table};
use crate::shards::{self, Shards};
use crate::visible::one_line;

const HELP: &str = "\
Stop the broker first. This command changes nothing. To find corruption, use
`courant check`. If the directory has several shards, the command shows each of
them, and names those that are missing.

Examples:
  courant inspect /var/lib/courant
  courant inspect /var/lib/courant --records

Exit codes:
  0  Success
  1  The data could not be read
  2  Invalid usage";

/// Show the contents of a data directory or a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Inspect {
    /// Data directory of a stopped broker, a backup file, or a directory of backups
    #[arg(value_name = "DIR")]
    folder: PathBuf,

    /// List every record in the write-ahead log (WAL)
    #[arg(long)]
    records: bool,

    /// Show only this shard of a directory that has several
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u16>,

    /// Print JSON: one object, or one per line with --records
    #[arg(long)]
    json: bool,
}

impl Inspect {
    /// Shows it.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        copy::reject_url("inspect", &self.folder)?;
        if let Some(shard) = self.shard {
            return self.show_one(&shards::select(&self.folder, shard)?);
        }
        let Some(shards) = Shards::find(&self.folder)? else {
            check::warn_of_one_shard(&self.folder);
            return self.show_one(&self.folder);
        };
        ensure!(!self.records, "--records lists the records of one shard. Select it with --shard");
        let mut each = EachShard::new(&shards, self.json);
        for (shard, path) in &shards.present {
            each.run(*shard, || Ok((self.show(path)?, Ok(()))))?;
        }
        shards.lack().inspect(|lack| folder_report::warn(lack));
        each.finish()
    }

    fn show_one(&self, path: &Path) -> anyhow::Result<()> {
        if self.records {
            let listed = check::begin(path).and_then(|(mut it, _)| self.list(&mut it));
            return listed.with_context(|| format!("cannot inspect {}", path.display()));
        }
        let json = self.show(path)?;
        if self.json { folder_report::print(&format!("{json}\n")) } else { Ok(()) }
    }

    /// Prints the contents of one WAL, or returns them if JSON was requested.
    fn show(&self, path: &Path) -> anyhow::Result<Value> {
        let cannot = || format!("cannot inspect {}", path.display());
        let (mut inspection, is_backup) = check::begin(path).with_context(cannot)?;
        let report = check::read(&mut inspection, is_backup).with_context(cannot)?;
        if !self.json {
            return folder_report::print(&tables(&report)).map(|()| Value::Null);
        }
        let mut json = folder_report::json(&report);
        json["state_hash"] = inspection.state_hash().map(|hash| format!("{hash:016x}")).into();
        Ok(json)
    }

    /// Lists the records, and stops early if stdout is closed.
    fn list(&self, inspection: &mut Inspection) -> anyhow::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        let mut outcome = Ok(());
        inspection.records(&mut |record| {
            let line = if self.json { folder_report::record_json(&record) } else { line(&record) };
            outcome = writeln!(out, "{}", one_line(&line));
            if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        folder_report::unless_left(outcome.and_then(|()| out.flush()))
    }
}

fn line(record: &RecordSeen) -> String {
    let mut line = format!(
        "{} {:>10}  {:<18} {} {}",
        record.file,
        record.offset,
        record.kind,
        lane(record.lane),
        record.seq
    );
    for (name, value) in &record.fields {
        let _ = write!(line, " {name}={value}");
    }
    if record.body_bytes > 0 {
        let state = if record.body_is_intact { "" } else { " CORRUPT" };
        let _ = write!(line, " body={}{state}", record.body_bytes);
    }
    line
}

/// The shard, with a mark if it is its state.
fn lane(lane: u16) -> String {
    let shard = lane & 0x7fff;
    if lane == shard { shard.to_string() } else { format!("{shard}s") }
}

/// Rows under their titles; the first column to the left, the others to the right.
fn table<const N: usize>(text: &mut String, titles: [&str; N], rows: &[[String; N]]) {
    let aligns = std::iter::once(Align::Left).chain(std::iter::repeat(Align::Right));
    Table::new(titles.into_iter().zip(aligns)).write(text, rows);
}

fn tables(report: &Contents) -> String {
    let mut text = String::new();
    let segments = report.log.segments.iter().zip(&report.live_bytes);
    let rows = segments.map(|(segment, live)| {
        let frames = segment.lanes.iter().map(|span| span.frames).sum::<u64>();
        let changes = segment.lanes.iter().find(|span| span.lane.0 & 0x8000 == 0);
        let seqs = changes.map(|span| [span.first.0, span.last.0].map(|seq| seq.to_string()));
        let [first, last] = seqs.unwrap_or_default();
        let (used, dead) = (segment.used_bytes, segment.used_bytes.saturating_sub(*live));
        [segment.file.clone(), size(used), size(*live), size(dead), frames.to_string(), first, last]
    });
    let titles = ["Segment", "Used", "Live", "Reclaimable", "Records", "First seq", "Last seq"];
    table(&mut text, titles, &rows.collect::<Vec<_>>());
    text.push('\n');
    table(&mut text, ["Stream", "Replay from", "Last seq"], &lanes(report));
    text.push('\n');
    queues(&mut text, report);
    text.push('\n');
    match &report.snapshot {
        Some(snapshot) => {
            let (pages, covers) = (plural(snapshot.pages, "page", "pages"), id(snapshot.covers));
            let _ = writeln!(text, "Snapshot: {pages}, covers the WAL up to {covers}");
        }
        None => text.push_str("Snapshot: none\n"),
    }
    if let Some(unknown) = &report.unknown {
        let _ = writeln!(text, "cannot determine the contents of the queues: {unknown}");
    }
    if !report.is_whole() {
        text.push_str("some data is corrupt. Run `courant check` for details\n");
    }
    text
}

fn queues(text: &mut String, report: &Contents) {
    let row = |(queue, details): (&QueueSeen, &QueueDetails)| {
        let oldest = queue.oldest.map_or(String::new(), id);
        let policies = folder_report::policies(&queue.policies).into_iter();
        let policies = policies
            .map(|(key, value)| format!("{key}:{}", item::shown(item::setting_kind(key), &value)));
        let policies: Vec<String> = policies.collect();
        let messages = folder_report::messages(queue, details).to_string();
        let (name, namespace) = (queue.name.clone(), details.namespace.clone());
        let (delayed, bytes) = (details.delayed.to_string(), size(queue.bytes));
        [name, namespace, messages, delayed, bytes, oldest, policies.join(" ")]
    };
    let titles = [
        ("Queue", Align::Left),
        ("Namespace", Align::Left),
        ("Messages", Align::Right),
        ("Delayed", Align::Right),
        ("Size", Align::Right),
        ("Oldest", Align::Right),
        ("Settings", Align::Left),
    ];
    Table::new(titles).write(text, &report.each_queue().map(row).collect::<Vec<_>>());
}

fn lanes(report: &Report) -> Vec<[String; 3]> {
    let spans = report.log.segments.iter().flat_map(|segment| &segment.lanes);
    let lasts: std::collections::BTreeMap<_, _> = spans.map(|it| (it.lane.0, it.last.0)).collect();
    let origins = &report.log.origins;
    let rows = lasts.into_iter().map(|(of, last)| {
        let origin = origins.iter().find(|(known, _)| known.0 == of);
        let stream = if of & 0x8000 == 0 { "changes" } else { "snapshots" };
        [stream.to_owned(), origin.map_or(0, |(_, seq)| seq.0).to_string(), last.to_string()]
    });
    rows.collect()
}
