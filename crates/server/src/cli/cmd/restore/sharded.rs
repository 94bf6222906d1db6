//! Restores the shards of a cluster into one data directory, from which a new cluster can start.
//!
//! The number of shards is recorded first. A directory whose restore was interrupted therefore
//! starts neither standalone nor as a cluster.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::Path;

use anyhow::{Context, bail};
use courant::backup::{BackupError, DRILL_FILE, Restored};
use courant::cluster::ShardSet;
use courant_cluster::shard_directory;
use serde_json::{Value, json};

use super::choice::{self, Candidate};
use super::{Restore, Source, purpose, verdict};
use crate::cli::cmd::backup::each_shard::EachShard;
use crate::cli::folder_report::{Contents, plural, print, warn};
use crate::cli::moment::moment_text;
use crate::shards::{self, Shards};
use crate::{drill, shell};

/// A larger difference between the times of the chosen backups causes a warning.
const SPREAD_MS_MAX: u64 = 3_600_000;
/// The file in `shards` that has the ID of the cluster from which the shards were restored.
const ORIGIN_FILE: &str = "restored-from";

/// Restores the most complete backup of each shard that any of the directories has.
pub(super) fn from_directories(command: &Restore) -> anyhow::Result<()> {
    let (count, chosen) = choice::choose(command)?;
    warn_of_spread(&chosen);
    let sources =
        chosen.into_iter().map(|(shard, it)| (shard, Source::File(it.archive, it.series)));
    restore(command, count, &sources.collect::<Vec<_>>())
}

/// Warns of a shard whose backups have stopped, which happens when it moves to another node.
fn warn_of_spread(chosen: &BTreeMap<u16, Candidate>) {
    let newest_ms = chosen.values().map(|it| it.archive.created_ms()).max().unwrap_or(0);
    for (shard, Candidate { archive, .. }) in chosen {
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
    sources: &[(u16, Source)],
) -> anyhow::Result<()> {
    let data = &command.data;
    let added = sources.iter().map(|(shard, _)| *shard).collect::<ShardSet>();
    prepare(data, count, added)?;
    if let Some(cluster) = sources.iter().find_map(|(_, source)| source.shard()?.cluster) {
        record_origin(data, count, cluster)?;
    }
    let results: Vec<_> = sources
        .iter()
        .map(|(shard, it)| (*shard, it.file(), restore_shard(data, *shard, it)))
        .collect();
    let stored = Shards::find(data)?.context("the number of shards was not recorded")?;
    let (mut each, mut config) = (EachShard::new(&stored, command.json), None);
    let mut pushes = Vec::new();
    for (shard, file, result) in results {
        each.run(shard, || -> anyhow::Result<(Value, _)> {
            let ((restored, report), to) = (result?, shard_directory(data, shard));
            let (created, queues) = (moment_text(restored.created_ms), report.queue_count());
            if !command.json {
                let queues = plural(queues, "queue", "queues");
                let (messages, to) = (plural(report.queued(), "message", "messages"), to.display());
                let source = file.unwrap_or(Path::new("stdin")).display();
                print(&format!(
                    "restored the backup from {created} into {to}: {queues}, {messages}\n\
                     source: {source}\n"
                ))?;
            }
            let json = json!({"data": to, "created": created, "config": restored.config,
                "file": file, "queues": queues, "messages": report.queued(),
                "whole": report.is_whole(), "drill": drill::is_drill(data)});
            pushes.extend_from_slice(&report.pushes);
            config = config.take().or(restored.config);
            Ok((json, verdict(&report, data)))
        })?;
    }
    command.warn_of_effects(config.as_deref(), &pushes);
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
        let is_data =
            |name: &Path| !["lost+found", "shards", DRILL_FILE].map(Path::new).contains(&name);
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

/// Records the cluster that the shards come from. Fails if the directory has shards of another one.
fn record_origin(data: &Path, count: u16, cluster: u64) -> anyhow::Result<()> {
    let (path, id) =
        (shard_directory(data, 1).with_file_name(ORIGIN_FILE), format!("{cluster:016x}"));
    let member = (0..count).find_map(|it| courant_cluster::cluster_id(&shard_directory(data, it)));
    let has_shards = Shards::find(data)?.is_some_and(|it| !it.present.is_empty());
    let recorded = fs::read_to_string(&path).ok().filter(|it| has_shards && !it.is_empty());
    let there = member.map(|it| format!("{it:016x}")).or(recorded);
    if let Some(there) = there.as_deref().map(str::trim).filter(|it| *it != id) {
        bail!(
            "nothing was restored, because {} has shards of cluster {there}, but the backup is \
             from cluster {id}. Use a backup of that cluster. If there is only one from before a \
             restore or recovery, restore it into an empty directory, and move shards/N from there",
            data.display()
        );
    }
    fs::write(&path, id + "\n").with_context(|| format!("cannot write {}", path.display()))?;
    give_owner(data, &path);
    Ok(())
}

fn restore_shard(data: &Path, shard: u16, source: &Source) -> anyhow::Result<(Restored, Contents)> {
    let to = shard_directory(data, shard);
    create(data, &to)?;
    // `courant cluster recover` would take an empty directory as a shard that was given up.
    source.restore(&to).inspect_err(|_| drop(fs::remove_dir(&to)))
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
    let option = config.map_or_default(|it| format!(" --config {}", shell::path(it)));
    let config = config.map(|it| format!("the restored configuration is {}\n", it.display()));
    let step = match stored.lack() {
        Some(lack) => format!("{lack}. Add the others before you start a cluster from it"),
        None if drill::is_drill(data) => {
            format!("start the broker:\n    courant serve{option} --data {}", shell::path(data))
        }
        None if stored.present.iter().any(|(_, it)| courant_cluster::is_member(it)) => {
            format!("finish with:\n    courant cluster recover --data {}", shell::path(data))
        }
        None => format!(
            "start one node of a new cluster on this directory, with --cluster-shards {}, and the \
             other nodes on empty directories",
            stored.count
        ),
    };
    format!("\n{}{}{step}\n", config.unwrap_or_default(), purpose::drill_note(data))
}
