//! `courant backup`: writes a data directory to one file, even while its broker is running.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use courant::backup::{self, ShardLabel, Started, Written};
use serde_json::{Value, json};

use crate::cli::cmd::{copy, restore};
use crate::cli::folder_report::{plural, print, size, warn};
use crate::cli::progress::Progress;
use crate::clock;
use crate::config::Sources;
use crate::quantity::parse_bytes;
use crate::serve::descriptors;
use crate::shards::{self, Shards};

pub(crate) mod each_shard;
mod output;
mod sharded;

use crate::cli::cmd::backup::output::Output;

/// How long a cluster node may take to catch up before its directory is copied.
const SYNC_WITHIN: Duration = Duration::from_secs(10);

const HELP: &str = "\
The broker can keep running. The backup contains every durable message that was
confirmed before it began, and the configuration file. In a directory, every
backup after the first is incremental, and `courant restore` combines them.

In a cluster, back up any one node. The command first asks the node to catch up
with the leader, and prints a warning if it cannot.

With several shards, the command backs up those that the node stores, each to
DIR/shards/N. If it names missing shards, also back up a node that has them. A
file or stdout can take only one shard, which you select with --shard.

Examples:
  courant backup /backups/ --config /etc/courant/courant.toml
  courant backup - | zstd > courant.tar.zst

Exit codes:
  0  The backup is complete and intact
  1  The backup failed or contains corrupt data
  2  Invalid usage
  3  The backup is intact, but this node does not store all shards";

/// Back up a data directory, even while its broker is running
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Backup {
    /// File to write, directory for a series of backups, or - for stdout
    #[arg(value_name = "FILE")]
    to: PathBuf,

    /// Data directory [default: the one in the configuration]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// The broker's configuration file, which is included in the backup
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Maximum bytes to write per second, such as 50MB
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    rate: Option<u64>,

    /// Write a full backup that does not depend on earlier ones in the directory
    #[arg(long)]
    full: bool,

    /// Back up only this shard of a node that has several
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u16>,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Backup {
    /// Writes the backup and prints a summary.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        copy::reject_url("backup", &self.to)?;
        let sources = Sources::of_file(self.config.clone());
        let (data, config) = (self.data(&sources)?, sources.file());
        descriptors::raise_limit();
        shards::reject_part(&data)?;
        crate::serve::test_mode::reject_copy(&data)?;
        if crate::drill::is_drill(&data) {
            bail!(
                "cannot back up {}: it is a drill, and a restore would take its data for \
                 production's. Back up the original broker instead. To keep the drill, stop it and \
                 copy its directory",
                data.display()
            );
        }
        let stored = Shards::find(&data)?;
        if self.is_series() {
            sharded::check_series(&self.to, stored.as_ref().map_or(1, |it| it.count))?;
        }
        if let Some(stored) = &stored
            && self.is_series()
        {
            return sharded::write(self, stored, config.as_deref());
        }
        let (data, shard) = match (stored, self.shard) {
            (None, None) => (data, None),
            (Some(stored), Some(shard)) => {
                (stored.directory(shard)?.to_owned(), Some(stored.label(shard)))
            }
            (Some(stored), None) => bail!(
                "the cluster has {} shards, but a backup file contains only one. Specify a \
                 directory, such as /backups/, or select a shard with --shard",
                stored.count
            ),
            (None, Some(_)) => {
                bail!("{} does not have several shards. Remove --shard", data.display())
            }
        };
        catch_up(&data).inspect(|problem| warn(problem));
        let part = Part { data: &data, shard, config: config.as_deref() };
        let now_ms = clock::now_ms();
        let output = Output::open(&self.to, now_ms, self.rate)?;
        let earlier = self.earlier(&self.to)?;
        let (json, verdict) = self.write(&part, part.start(now_ms, &earlier)?, output)?;
        let note = if self.json { format!("{json}\n") } else { config_note(part.config) };
        self.say(&note)?;
        verdict
    }

    /// Returns true if the destination is a directory, which may have to be created.
    fn is_series(&self) -> bool {
        self.to.is_dir() || self.to.as_os_str().as_encoded_bytes().ends_with(b"/")
    }

    /// Returns the backups that a new one in `to` can depend on.
    fn earlier(&self, to: &Path) -> anyhow::Result<Vec<backup::Archive>> {
        if to.is_dir() && !self.full { restore::series(to) } else { Ok(Vec::new()) }
    }

    /// Prints a part of the summary, to stderr if the backup goes to stdout.
    fn say(&self, text: &str) -> anyhow::Result<()> {
        if self.to.as_os_str() == "-" {
            return Ok(io::stderr().write_all(text.as_bytes())?);
        }
        print(text)
    }

    /// Writes one file, and prints a line unless JSON was requested. Returns the summary as JSON,
    /// and an error if the data is corrupt.
    fn write(
        &self,
        part: &Part<'_>,
        backup: Started<'_>,
        mut output: Output,
    ) -> anyhow::Result<(Value, anyhow::Result<()>)> {
        let (started, progress) = (Instant::now(), Progress::new());
        let written = backup.write(
            &mut BufWriter::with_capacity(output::WRITE_BYTES, &mut output),
            &mut |at| {
                progress.show(at.done, at.of);
            },
        );
        drop(progress);
        let written = written.with_context(|| part.cannot())?;
        let path = output.finish()?;
        if !self.json {
            self.say(&summary(&written, (part.data, path.as_deref()), started))?;
        }
        let Written { segments, bytes, earlier, damaged, .. } = &written;
        let json = json!({"data": part.data, "file": path, "segments": segments, "bytes": bytes,
            "earlier_segments": earlier, "config": part.config, "damaged": damaged.len(),
            "ms": u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX)});
        Ok((json, verdict(&written)))
    }

    /// Returns the data directory. With `--data` the configuration need not load: it may use
    /// variables that only the broker has.
    fn data(&self, sources: &Sources) -> anyhow::Result<PathBuf> {
        let data = if let Some(data) = &self.data {
            copy::reject_url("backup", data)?;
            data.clone()
        } else {
            let why = "cannot load the configuration to find the data directory, so specify it \
                       with --data";
            let settings = sources.load().context(why)?.settings;
            if let Some(url) = settings.storage_url() {
                return Err(copy::needs_directory("backup", url));
            }
            settings.data
        };
        if !data.is_dir() {
            bail!(
                "the data directory {} does not exist. Specify it with --data, or pass the \
                 broker's configuration file with --config",
                data.display()
            );
        }
        Ok(data)
    }
}

/// The contents of one backup file.
struct Part<'a> {
    data: &'a Path,
    shard: Option<ShardLabel>,
    config: Option<&'a Path>,
}

impl Part<'_> {
    /// Fixes the contents of the backup.
    fn start<'e>(
        &self,
        now_ms: u64,
        earlier: &'e [backup::Archive],
    ) -> anyhow::Result<Started<'e>> {
        let mut backup = backup::Backup::of(self.data, now_ms).after(earlier);
        if let Some(shard) = self.shard {
            backup = backup.with_shard(shard);
        }
        if let Some(file) = self.config {
            let contents = std::fs::read(file);
            let contents = contents.with_context(|| format!("cannot read {}", file.display()))?;
            backup = backup.with_config(&config_name(file), contents);
        }
        backup.start().with_context(|| self.cannot())
    }

    fn cannot(&self) -> String {
        format!("cannot back up {}", self.data.display())
    }
}

fn summary(written: &Written, (data, to): (&Path, Option<&Path>), started: Instant) -> String {
    let to = to.map_or_else(|| "stdout".to_owned(), |to| to.display().to_string());
    let copied = plural(written.segments as u64, "segment", "segments");
    let left = match written.earlier {
        0 => String::new(),
        earlier => format!("; {earlier} more in earlier backups"),
    };
    let (data, bytes) = (data.display(), size(written.bytes));
    let seconds = started.elapsed().as_secs_f64();
    format!("backed up {data} to {to}: {copied}, {bytes}{left}, in {seconds:.1} s\n")
}

fn config_note(config: Option<&Path>) -> String {
    match config {
        Some(config) => format!(
            "the backup includes the configuration {}, but not the files that it refers to\n",
            config.display()
        ),
        None => "the backup does not include users or limits. To include the configuration file \
                 that defines them, add --config FILE\n"
            .to_owned(),
    }
}

/// Fails if the backup contains corrupt data.
fn verdict(written: &Written) -> anyhow::Result<()> {
    let Some(first) = written.damaged.first() else { return Ok(()) };
    let places = plural(written.damaged.len() as u64, "place", "places");
    bail!(
        "the backup was written, but the data is corrupt in {places}, starting in {} at offset {}. \
         Run `courant check` on the backup for details",
        first.file,
        first.offset
    )
}

/// Asks a cluster node to write everything that the cluster has confirmed to its directory. Returns
/// a warning if it cannot.
fn catch_up(data: &Path) -> Option<String> {
    if !courant_cluster::is_member(data) {
        return None;
    }
    courant_cluster::request_sync(data, SYNC_WITHIN).err().map(|error| error.to_string())
}

/// Returns the name of the configuration file inside the backup.
fn config_name(file: &Path) -> String {
    let extension = file.extension().map(|extension| extension.to_string_lossy());
    format!("courant.{}", extension.as_deref().unwrap_or("toml"))
}
