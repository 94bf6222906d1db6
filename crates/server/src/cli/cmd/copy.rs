//! `courant copy`: copies a store between data directories and databases.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, bail};
use clap::Args;
use courant::copy::{Copied, Location, copy, copy_restored};
use courant_sql::{Dialect, Url};
use serde_json::json;

use crate::cli::cmd::restore::purpose::drill_note;
use crate::cli::folder_report::{plural, print_either, size, warn};
use crate::cli::progress::Progress;
use crate::config::names_database;
use crate::serve::descriptors;
use crate::{drill, shards};

const HELP: &str = "\
Stop the broker first. The target must be a new or empty directory, or a database
in which no broker has run. The command verifies the copy, and does not change
the data in the source. A broker does not start on an interrupted copy. Run the
same command again to replace it.

Examples:
  courant copy ./courant-data sqlite:courant.db
  courant copy postgres://courant@db.example.com/courant ./courant-data

Exit codes:
  0  The copy is complete and verified
  1  The copy failed
  2  Invalid usage";

/// The endings of names that are meant as SQLite files and not as directories.
const SQLITE_ENDINGS: [&str; 4] = [".db", ".db3", ".sqlite", ".sqlite3"];

const AS_PATH: &str = "If this is a path, start it with ./";

/// Copy a broker's data between data directories and databases
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct CopyStore {
    /// Data directory or database URL to read
    #[arg(value_name = "FROM")]
    from: OsString,

    /// Data directory or database URL to write
    #[arg(value_name = "TO")]
    to: OsString,

    /// Skip the message IDs that may have been used since FROM was dumped or snapshotted
    #[arg(long)]
    restored: bool,

    /// Make a copy that acts on nothing outside itself, until `courant activate`
    #[arg(long)]
    drill: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl CopyStore {
    /// Copies the store and prints a summary.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        self.check_databases()?;
        let source = location(&self.from).context("invalid FROM")?;
        let target = location(&self.to).context("invalid TO")?;
        if let Location::Directory(path) = &source {
            reject_shards(path)?;
        }
        if let Location::Directory(path) = &target {
            reject_sqlite_file(path)?;
        }
        if let Location::Directory(path) = &source {
            crate::serve::test_mode::reject_copy(path)?;
        }
        descriptors::raise_limit();
        let (started, progress) = (Instant::now(), Progress::new());
        let copy = if self.restored { copy_restored } else { copy };
        let run = || anyhow::Ok(copy(&source, &target, &mut |done, of| progress.show(done, of))?);
        let is_drill =
            self.drill || matches!(&source, Location::Directory(path) if drill::is_drill(path));
        let (copied, note) = match &target {
            Location::Directory(path) => (drill::fill(path, is_drill, run), drill_note(path)),
            _ if is_drill => bail!(
                "cannot copy to {}: a drill must be a directory. Choose a directory, or copy \
                 active data without --drill",
                target.name()
            ),
            _ => (run(), String::new()),
        };
        drop(progress);
        let Copied { records, bytes, state_hash, .. } = copied?;
        if self.restored && !is_drill {
            warn(
                "a broker on this copy will start its push subscriptions and outbox relays. If the \
                 original broker still runs, do not start this one, and copy with --drill instead",
            );
        }
        let (from, to, elapsed) = (source.name(), target.name(), started.elapsed());
        let json = json!({"from": from, "to": to, "records": records, "bytes": bytes,
                          "state_hash": format!("{state_hash:016x}"),
                          "ms": u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)});
        let (records, seconds) = (plural(records, "record", "records"), elapsed.as_secs_f64());
        let text =
            format!("copied {from} to {to}: {records}, {}, in {seconds:.1} s\n", size(bytes));
        print_either(self.json, &json, &(text + &note))
    }

    /// Rejects a missing SQLite source, which opening would create, and a copy onto itself.
    fn check_databases(&self) -> anyhow::Result<()> {
        let parsed = |text| as_url(text).and_then(|url| Url::parse(url).ok());
        let Some(from) = parsed(&self.from) else { return Ok(()) };
        if from.sqlite_path().is_some_and(|path| !path.exists()) {
            bail!("cannot read {from}: the file does not exist");
        }
        if parsed(&self.to).is_some_and(|to| to.is_same_database(&from)) {
            bail!("cannot copy {from} to itself. Choose another database");
        }
        Ok(())
    }
}

/// Returns an argument that is meant as a database. An invalid URL can be an existing directory.
fn as_url(text: &OsStr) -> Option<&str> {
    let is_database = |text: &&str| Url::parse(text).is_ok() || names_database(Path::new(text));
    text.to_str().filter(is_database)
}

fn location(text: &OsStr) -> anyhow::Result<Location> {
    let Some(url) = as_url(text) else { return Ok(Location::Directory(text.into())) };
    match Url::parse(url) {
        Err(error) if !Url::is_url(url) => Err(error.with_fix(AS_PATH).into()),
        _ => Ok(Location::url(url)?),
    }
}

/// Fails if a source has several shards, or is one of them.
fn reject_shards(path: &Path) -> anyhow::Result<()> {
    if shards::count_in(path)? > 1 || shards::enclosing(path).is_some() {
        bail!(
            "cannot copy {}: it comes from a cluster with several shards, and a copy would contain \
             only one of them. Use `courant backup` and `courant restore`",
            path.display()
        );
    }
    Ok(())
}

/// Fails if a target would become a directory although it is named like a SQLite file.
fn reject_sqlite_file(path: &Path) -> anyhow::Result<()> {
    let name = path.to_string_lossy();
    let lower = name.to_ascii_lowercase();
    if !path.is_dir() && SQLITE_ENDINGS.iter().any(|ending| lower.ends_with(ending)) {
        bail!(
            "cannot write to {name}: a SQLite file needs the prefix sqlite:, as in sqlite:{name}. \
             For a directory, write {name}/"
        );
    }
    Ok(())
}

/// Fails if a command that works only on files was given the URL of a database.
pub(crate) fn reject_url(command: &str, path: &Path) -> anyhow::Result<()> {
    if !names_database(path) {
        return Ok(());
    }
    let text = path.to_string_lossy();
    if Url::is_url(&text) {
        return Err(needs_directory(command, &text));
    }
    bail!(
        "invalid database URL: an argument looks like a connection string, and `courant \
         {command}` works only on data directories. {AS_PATH}"
    )
}

/// Returns the error of a command that cannot work on a database.
pub(crate) fn needs_directory(command: &str, url: &str) -> anyhow::Error {
    let tool = match Url::parse(url).map(|url| url.dialect()) {
        Ok(Dialect::Sqlite) => "SQLite's `VACUUM INTO`",
        Ok(Dialect::Postgres) => "pg_dump",
        Ok(Dialect::MySql) => {
            "`mysqldump --single-transaction --hex-blob` (on MySQL, add `--set-gtid-purged=OFF`)"
        }
        _ => "the database's own dump tool",
    };
    let advice = match command {
        "backup" => format!(
            "Back it up with {tool}, or stop the broker and copy its data to a directory with \
             `courant copy URL DIR`"
        ),
        "restore" => "Restore into a directory, and then run `courant copy DIR URL`".to_owned(),
        _ => format!(
            "Stop the broker, copy its data to a directory with `courant copy URL DIR`, and \
             {command} that directory"
        ),
    };
    let database = Url::redact(url);
    anyhow::anyhow!(
        "`courant {command}` works only on data directories, but {database} is a database. {advice}"
    )
}
