//! Runs `pgbouncer` in front of one PostgreSQL database.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::chown;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;
use tempfile::TempDir;

use super::process::{Port, Process, command, other_user};
use super::{Database, Kind};
use crate::watch::wait_until;

/// A running pooler, which ends when it is dropped.
#[derive(Debug)]
pub struct Pooler {
    process: Process,
    port: Port,
    directory: TempDir,
}

impl Pooler {
    /// Starts a pooler whose `pool_mode` is `session` or `transaction`.
    pub fn start(database: &Database, mode: &str) -> Result<Self> {
        let (directory, port) = (tempfile::tempdir()?, Port::reserve()?);
        let user = other_user(Kind::Postgres);
        chown(directory.path(), user, user)?;
        let (file, users) = (directory.path().join("ini"), write_users(&directory, database)?);
        let (server, own) = (database.address.port(), port.address.port());
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={server}\n[pgbouncer]\npool_mode = {mode}\n\
             listen_addr = 127.0.0.1\nlisten_port = {own}\nunix_socket_dir =\n\
             auth_type = md5\nauth_file = {users}\nserver_login_retry = 0.1\n"
        );
        fs::write(&file, settings)?;
        let mut pgbouncer = command(Kind::Postgres, Path::new("/usr/sbin/pgbouncer"));
        pgbouncer.arg("--quiet").arg(file);
        let pooler = Self { process: Process::spawn(pgbouncer)?, port, directory };
        wait_until(Duration::from_secs(30), || TcpStream::connect(pooler.address()).is_ok())
            .context("pgbouncer did not start: `cargo xtask external tests` installs it")?;
        Ok(pooler)
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.port.address
    }

    /// Makes the pooler use the database's current password.
    pub fn reload(&self, database: &Database) -> Result<()> {
        write_users(&self.directory, database)?;
        self.process.signal(Signal::HUP);
        Ok(())
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        self.process.end(Signal::KILL);
    }
}

/// Writes the `auth_file`, and returns its path.
fn write_users(directory: &TempDir, Database { user, password, .. }: &Database) -> Result<String> {
    let path = directory.path().join("users");
    fs::write(&path, format!("{user:?} {password:?}\n"))?;
    Ok(path.display().to_string())
}
