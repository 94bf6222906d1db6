//! Restores the shards of a cluster into one data directory, from which a new cluster can start.
//!
//! The number of shards is recorded first. A directory whose restore was interrupted therefore
//! starts neither standalone nor as a cluster.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::Path;

use anyhow::{Context, bail};
use courant::backup::{Archive, BackupError, Restored, ShardLabel};
use courant::cluster::ShardSet;
use courant_cluster::shard_directory;
use serde_json::{Value, json};

use super::{Restore, Source, series, verdict};
use crate::cli::cmd::backup::each_shard::EachShard;
use crate::cli::folder_report::{Contents, plural, print, warn};
use crate::cli::moment::moment_text;
use crate::shards::{self, Shards};
use crate::shell;

/// A larger difference between the times of the chosen backups causes a warning.
const SPREAD_MS_MAX: u64 = 3_600_000;

/// Restores the latest backup of each shard that any of the directories has.
pub(super) fn from_directories(command: &Restore) -> anyhow::Result<()> {
    let (mut count, mut latest) = (None, BTreeMap::<u16, (Archive, Vec<Archive>)>::new());
    let is_wanted = |shard: &u16| command.shard.is_empty() || command.shard.contains(shard);
    for from in &command.from {
        let Some(found) = Shards::find(from)? else {
            bail!(
                "{} is not a directory with backups of several shards, so it cannot be combined \
                 with other backups. Restore it by itself",
                from.display()
            );
        };
        if *count.get_or_insert(found.count) != found.count {
            bail!("the directories have different numbers of shards. Use those of one cluster");
        }
        for (shard, directory) in found.present.iter().filter(|(it, _)| is_wanted(it)) {
            let all = series(directory)?;
            let Some(archive) = command.latest(&all).cloned() else { continue };
            if archive.shard() != Some(ShardLabel::new(*shard, found.count)) {
                let file = archive.path().display();
                bail!("{file} is not a backup of shard {shard}. Move it out of that directory");
            }
            if latest.get(shard).is_none_or(|(it, _)| it.created_ms() < archive.created_ms()) {
                latest.insert(*shard, (archive, all));
            }
        }
    }
    let count = count.unwrap_or(1);
    if let Some(shard) = command.shard.iter().find(|shard| **shard >= count) {
        bail!("there is no shard {shard}, because the cluster's shards are 0 to {}", count - 1);
    }
    let lacking = (0..count).filter(|shard| is_wanted(shard) && !latest.contains_key(shard));
    let lacking = lacking.fold(ShardSet::NONE, ShardSet::with);
    if !lacking.is_empty() {
        let when = command.before.map(|it| format!(" from before {}", moment_text(it)));
        bail!(
            "nothing was restored, because there is no backup of {}{}. Also list the backup \
             directories of the other nodes, or select the remaining shards with --shard",
            shards::names(lacking),
            when.unwrap_or_default()
        );
    }
    warn_of_spread(&latest);
    let sources = latest.into_iter().map(|(shard, (it, all))| (shard, Source::File(it, all)));
    restore(command, count, sources.collect())
}

/// Warns of a shard whose backups have stopped, which happens when it moves to another node.
fn warn_of_spread(latest: &BTreeMap<u16, (Archive, Vec<Archive>)>) {
    let newest_ms = latest.values().map(|(it, _)| it.created_ms()).max().unwrap_or(0);
    for (shard, (archive, _)) in latest {
        if newest_ms - archive.created_ms() > SPREAD_MS_MAX {
            warn(&format!(
                "the backup of shard {shard} is from {}, but another shard's is from {}. Another \
                 node may have a newer one",
                moment_text(archive.created_ms()),
                moment_text(newest_ms)
            ));
        }
    }
}

/// Restores each backup into the directory of its shard, and prints the next step.
pub(super) fn restore(
    command: &Restore,
    count: u16,
    sources: Vec<(u16, Source)>,
) -> anyhow::Result<()> {
    let data = &command.data;
    prepare(
        data,
        count,
        sources.iter().map(|(shard, _)| *shard).fold(ShardSet::NONE, ShardSet::with),
    )?;
    let results: Vec<_> =
        sources.into_iter().map(|(shard, it)| (shard, restore_shard(data, shard, &it))).collect();
    let stored = Shards::find(data)?.context("the number of shards was not recorded")?;
    let (mut each, mut config) = (EachShard::new(&stored, command.json), None);
    for (shard, result) in results {
        each.run(shard, || -> anyhow::Result<(Value, _)> {
            let ((restored, report), to) = (result?, shard_directory(data, shard));
            let (created, queues) = (moment_text(restored.created_ms), report.queue_count());
            if !command.json {
                let queues = plural(queues, "queue", "queues");
                let (messages, to) = (plural(report.queued(), "message", "messages"), to.display());
                print(&format!(
                    "restored the backup from {created} into {to}: {queues}, {messages}\n"
                ))?;
            }
            let json = json!({"data": to, "created": created, "config": restored.config,
                "queues": queues, "messages": report.queued(), "whole": report.is_whole()});
            config = config.take().or(restored.config);
            Ok((json, verdict(&report, data)))
        })?;
    }
    each.finish()?;
    if command.json { Ok(()) } else { print(&next_step(data, &stored, config.as_deref())) }
}

/// Checks that the shards can be added to the directory, and records their number.
fn prepare(data: &Path, count: u16, added: ShardSet) -> anyhow::Result<()> {
    shards::reject_part(data)?;
    let there = shards::count_in(data)?;
    if there != 1 && there != count {
        bail!(
            "cannot restore into {}: it comes from a cluster with {there} shards, but the backup \
             from one with {count}. Choose a new or empty directory",
            data.display()
        );
    }
    // A directory without shards must be empty even if shard 0 is not restored now.
    let checked = if there == 1 { added.with(0) } else { added };
    for directory in checked.iter().map(|shard| shard_directory(data, shard)) {
        let is_data = |name: &Path| name != Path::new("lost+found") && name != Path::new("shards");
        if shards::contains(&directory, is_data)? {
            return Err(BackupError::NotEmpty { folder: directory.display().to_string() }.into());
        }
    }
    let all = shard_directory(data, 1).with_file_name("");
    create(data, &all)?;
    courant_cluster::set_shard_count(data, count)?;
    give_owner(data, &all.join("count"));
    Ok(())
}

fn restore_shard(data: &Path, shard: u16, source: &Source) -> anyhow::Result<(Restored, Contents)> {
    let to = shard_directory(data, shard);
    create(data, &to)?;
    // `courant cluster recover` would take an empty directory as a shard that was given up.
    source.restore(&to).inspect_err(|_| drop(std::fs::remove_dir(&to)))
}

/// Creates a directory in the data directory.
fn create(data: &Path, path: &Path) -> anyhow::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o750).create(path);
    created.with_context(|| format!("cannot create {}", path.display()))?;
    give_owner(data, path);
    Ok(())
}

/// Gives a file the owner of the data directory, as whom the broker runs. Only root can do this,
/// and only root needs to.
fn give_owner(data: &Path, path: &Path) {
    if path != data
        && let Ok(owner) = data.metadata()
    {
        let _ = lchown(path, Some(owner.uid()), Some(owner.gid()));
    }
}

fn next_step(data: &Path, stored: &Shards, config: Option<&Path>) -> String {
    let config = config.map(|it| format!("the restored configuration is {}\n", it.display()));
    let step = match stored.lack() {
        Some(lack) => format!("{lack}. Add the others before you start a cluster from it"),
        None if stored.present.iter().any(|(_, it)| courant_cluster::is_member(it)) => {
            format!("finish with:\n    courant cluster recover --data {}", shell::path(data))
        }
        None => format!(
            "start one node of a new cluster on this directory, with --cluster-shards {}, and the \
             other nodes on empty directories",
            stored.count
        ),
    };
    format!("\n{}{step}\n", config.unwrap_or_default())
}
