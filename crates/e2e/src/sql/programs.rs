//! Finds the installed database programs, and initializes data directories.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::Kind;
use super::process::{command, output};
use crate::binary::workspace;

/// Returns the path of the server program.
pub(super) fn server(kind: Kind) -> Result<PathBuf> {
    tool(kind, ["postgres", "../sbin/mariadbd", "mysqld"])
}

/// Returns the path of the command-line client.
pub(super) fn client(kind: Kind) -> Result<PathBuf> {
    tool(kind, ["psql", "mariadb", "mysql"])
}

/// Returns the path of the dump program.
pub(super) fn dump(kind: Kind) -> Result<PathBuf> {
    tool(kind, ["pg_dump", "mariadb-dump", "mysqldump"])
}

/// Returns the path of `pgbench`.
pub(super) fn pgbench() -> Result<PathBuf> {
    tool(Kind::Postgres, ["pgbench", "", ""])
}

/// Returns the path of `pg_basebackup`.
pub(super) fn base_backup() -> Result<PathBuf> {
    tool(Kind::Postgres, ["pg_basebackup", "", ""])
}

fn tool(kind: Kind, [postgres, mariadb, mysql]: [&str; 3]) -> Result<PathBuf> {
    let target = workspace().join("target");
    let path = match kind {
        Kind::Sqlite => bail!("SQLite has no server"),
        Kind::Postgres => newest(Path::new("/usr/lib/postgresql")).join("bin").join(postgres),
        Kind::Mariadb => Path::new("/usr/bin").join(mariadb),
        Kind::Mysql => target.join("conda/mysql/bin").join(mysql),
        Kind::Turso => newest(&target.join("turso/node_modules/@tursodatabase")).join("tursodb"),
    };
    let step = if kind == Kind::Mysql { "soak sql" } else { "external tests" };
    ensure!(path.is_file(), "{} is missing: `cargo xtask {step}` installs {kind}", path.display());
    Ok(path)
}

/// Returns the subdirectory with the greatest name, or `parent` if it has none.
fn newest(parent: &Path) -> PathBuf {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).max().unwrap_or_else(|| parent.to_owned())
}

/// Creates the data directory `data`, whose parent exists.
pub(super) fn initialize(kind: Kind, data: &Path) -> Result<()> {
    match kind {
        Kind::Sqlite | Kind::Turso => fs::create_dir(data)?,
        Kind::Postgres => {
            let mut initdb = command(kind, &tool(kind, ["initdb", "", ""])?);
            initdb.args(["-U", "postgres", "-E", "UTF8", "--locale=C", "--no-sync"]);
            initdb.args(["--auth-local=trust", "--auth-host=scram-sha-256", "-D"]);
            output(initdb.arg(data))?;
        }
        Kind::Mariadb | Kind::Mysql => {
            output(Command::new("cp").arg("-r").arg(template(kind)?).arg(data))?;
        }
    }
    Ok(())
}

/// Returns an initialized data directory to copy, because initializing one takes several seconds.
/// It is created once for each installed build of the server.
fn template(kind: Kind) -> Result<PathBuf> {
    let program = server(kind)?;
    let (build, user) = (fs::metadata(&program)?, rustix::process::geteuid().as_raw());
    let name = format!("{kind}-{}-{}-{user}", build.size(), build.mtime());
    let parent = workspace().join("target/tmp/database-templates");
    fs::create_dir_all(&parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let lock = File::create(parent.join(format!("{name}.lock")))?;
    lock.lock()?;
    let template = parent.join(name);
    if template.is_dir() {
        return Ok(template);
    }
    let scratch = tempfile::tempdir_in(&parent)?;
    let data = scratch.path().join("data");
    let mut install = match kind {
        Kind::Mariadb => command(kind, &tool(kind, ["", "mariadb-install-db", ""])?),
        _ => command(kind, &program),
    };
    install.arg("--no-defaults").arg(format!("--datadir={}", data.display()));
    install.arg(format!("--tmpdir={}", scratch.path().display()));
    if kind == Kind::Mariadb {
        install.args(["--auth-root-authentication-method=normal", "--skip-test-db"]);
        install.args(["--skip-name-resolve", "--innodb-flush-log-at-trx-commit=0"]);
    } else {
        install.arg("--initialize-insecure");
    }
    output(&mut install)?;
    fs::rename(&data, &template)?;
    Ok(template)
}
