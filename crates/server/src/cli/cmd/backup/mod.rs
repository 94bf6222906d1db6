//! `courant backup`: writes a data directory to one file, even while its broker is running.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use courant::backup::{self, Written};
use serde_json::json;

use crate::cli::cmd::{copy, restore};
use crate::cli::folder_report::{plural, print, size, warn};
use crate::cli::progress::Progress;
use crate::clock;
use crate::config::Sources;
use crate::quantity::parse_bytes;
use crate::serve::descriptors;

mod output;

use crate::cli::cmd::backup::output::Output;

/// How long a cluster node may take to catch up before its directory is copied.
const SYNC_WITHIN: Duration = Duration::from_secs(10);

const HELP: &str = "\
The broker can keep running. The backup contains every durable message that was
confirmed before it began, and the configuration file. In a directory, every
backup after the first is incremental, and `courant restore` combines them.

In a cluster, back up any one node. The command first asks the node to catch up
with the leader, and prints a warning if it cannot.

Examples:
  courant backup /backups/ --config /etc/courant/courant.toml
  courant backup - | zstd > courant.tar.zst

Exit codes:
  0  The backup is complete and intact
  1  The backup failed or contains corrupt data
  2  Invalid usage";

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
        catch_up(&data);
        let now_ms = u64::try_from(clock::now().as_millis()).unwrap_or(u64::MAX);
        let mut output = Output::open(&self.to, now_ms, self.rate)?;
        let is_incremental = self.to.is_dir() && !self.full;
        let earlier = if is_incremental { restore::series(&self.to)? } else { Vec::new() };
        let mut backup = backup::Backup::of(&data, now_ms).after(&earlier);
        if let Some(file) = &config {
            let contents = std::fs::read(file);
            let contents = contents.with_context(|| format!("cannot read {}", file.display()))?;
            backup = backup.with_config(&config_name(file), contents);
        }
        let (started, progress) = (Instant::now(), Progress::new());
        let written = backup.write(
            &mut BufWriter::with_capacity(output::WRITE_BYTES, &mut output),
            &mut |at| {
                progress.show(at.done, at.of);
            },
        );
        drop(progress);
        let written = written.with_context(|| format!("cannot back up {}", data.display()))?;
        let path = output.finish()?;
        let text = self.report(&written, (&data, path.as_deref()), config.as_deref(), started);
        match &path {
            Some(_) => print(&text)?,
            None => io::stderr().write_all(text.as_bytes())?,
        }
        if let Some(first) = written.damaged.first() {
            let places = plural(written.damaged.len() as u64, "place", "places");
            bail!(
                "the backup was written, but the data is corrupt in {places}, starting in {} at \
                 offset {}. Run `courant check` on the backup for details",
                first.file,
                first.offset
            );
        }
        Ok(())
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

    fn report(
        &self,
        written: &Written,
        (data, to): (&Path, Option<&Path>),
        config: Option<&Path>,
        started: Instant,
    ) -> String {
        let Written { segments, bytes, earlier, damaged, .. } = written;
        if self.json {
            let json = json!({"data": data, "file": to, "segments": segments, "bytes": bytes,
                "earlier_segments": earlier, "config": config, "damaged": damaged.len(),
                "ms": u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX)});
            return format!("{json}\n");
        }
        let to = to.map_or_else(|| "stdout".to_owned(), |to| to.display().to_string());
        let copied = plural(*segments as u64, "segment", "segments");
        let left = match earlier {
            0 => String::new(),
            _ => format!("; {earlier} more in earlier backups"),
        };
        let config = match config {
            Some(config) => format!(
                "the backup includes the configuration {}, but not the files that it refers to",
                config.display()
            ),
            None => {
                "the backup does not include users or limits. To include the configuration file \
                 that defines them, add --config FILE"
                    .to_owned()
            }
        };
        let (data, bytes, seconds) =
            (data.display(), size(*bytes), started.elapsed().as_secs_f64());
        format!("backed up {data} to {to}: {copied}, {bytes}{left}, in {seconds:.1} s\n{config}\n")
    }
}

/// Asks a cluster node to write everything that the cluster has confirmed to its directory.
fn catch_up(data: &Path) {
    if courant_cluster::is_member(data)
        && let Err(error) = courant_cluster::request_sync(data, SYNC_WITHIN)
    {
        warn(&error.to_string());
    }
}

/// Returns the name of the configuration file inside the backup.
fn config_name(file: &Path) -> String {
    let extension = file.extension().map(|extension| extension.to_string_lossy());
    format!("courant.{}", extension.as_deref().unwrap_or("toml"))
}
