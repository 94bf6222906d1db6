//! A drill: a copy of a broker's data that serves clients, but acts on nothing outside itself.
//!
//! An empty file marks the data directory. It is durable before the first data is written, so that
//! an interrupted restore cannot leave an active copy. `config/drill.rs` isolates the settings.

use std::fs::{self, DirBuilder, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::{Context, ensure};
use courant::backup::{DRILL_FILE, raise_drill_format};
use courant_cluster::{ClusterOptions, Secret, is_member, shard_directory};

use crate::shards::{self, Shards};
use crate::shell;

/// Returns true if a data directory is a drill.
pub(crate) fn is_drill(data: &Path) -> bool {
    data.join(DRILL_FILE).is_file()
}

/// Returns true if a directory itself has a write-ahead log.
pub(crate) fn has_manifest(data: &Path) -> bool {
    ["manifest", "manifest.2"].iter().any(|name| data.join(name).exists())
}

/// Returns true if a directory has the write-ahead log of at least one shard.
pub(crate) fn has_data(data: &Path) -> bool {
    has_manifest(data)
        || Shards::find(data).is_ok_and(|found| found.is_some_and(|it| !it.present.is_empty()))
}

/// Returns the command that ends a drill.
pub(crate) fn activation(data: &Path) -> String {
    format!("courant activate --data {}", shell::path(data))
}

/// Runs `write`, which puts data into a directory. One that has data already keeps its mode.
pub(crate) fn fill<T>(
    data: &Path,
    as_drill: bool,
    write: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let write = || -> anyhow::Result<T> {
        // No broker starts without shard 0, so its format protects the other shards too.
        let (is_new, written) = (!has_manifest(data), write());
        if is_new && has_manifest(data) && is_drill(data) {
            let raised = raise_drill_format(data);
            if written.is_ok() {
                raised?;
            }
        }
        written
    };
    if has_data(data) {
        ensure!(
            !as_drill || is_drill(data),
            "cannot create a drill in {}: it has other data. Choose a new or empty directory",
            data.display()
        );
        return write();
    }
    set_mark(data, as_drill)?;
    let written = write();
    if !has_data(data) {
        let _ = set_mark(data, false);
    }
    written
}

fn set_mark(data: &Path, is_set: bool) -> anyhow::Result<()> {
    if is_set == is_drill(data) {
        return Ok(());
    }
    let file = data.join(DRILL_FILE);
    let change = || {
        if is_set {
            DirBuilder::new().recursive(true).mode(0o750).create(data)?;
            File::create(&file)?.sync_all()?;
        } else {
            fs::remove_file(&file)?;
        }
        File::open(data)?.sync_all()
    };
    let verb = if is_set { "create" } else { "remove" };
    change().with_context(|| format!("cannot {verb} {}", file.display()))
}

/// Makes a stopped drill what a restore without `--drill` would have left.
pub(crate) fn activate(data: &Path) -> anyhow::Result<()> {
    end_own_cluster(data)?;
    set_mark(data, false)
}

/// Returns the cluster in which a drill with several shards runs, because shards cannot run
/// standalone. It has one node and a secret that no other node knows, and lasts for one run.
pub(crate) fn own_cluster(data: &Path) -> anyhow::Result<Option<ClusterOptions>> {
    let count = shards::count_in(data)?;
    if count == 1 {
        return Ok(None);
    }
    end_own_cluster(data)?;
    let peers = [TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.to_string()];
    let mut options = ClusterOptions::new(&peers[0], None, &peers, Secret::random()?)?;
    options.shards = count;
    Ok(Some(options))
}

/// Removes the membership that the last run has left. Fails if the drill is running.
fn end_own_cluster(data: &Path) -> anyhow::Result<()> {
    let is_running = File::open(data.join("lock")).is_ok_and(|it| it.try_lock_shared().is_err());
    ensure!(!is_running, "a broker is running on this directory. Stop it first");
    if (0..shards::count_in(data)?).any(|shard| is_member(&shard_directory(data, shard))) {
        // Recovery creates files, which the broker has to be able to write.
        let owner = data.join("raft").metadata().ok().map(|it| it.uid());
        ensure!(
            owner.is_none_or(|it| it == rustix::process::geteuid().as_raw()),
            "another user has run this drill. Run the command as the owner of its files"
        );
        courant_cluster::recover(data)?;
    }
    Ok(())
}
