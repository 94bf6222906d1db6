//! Chooses one backup of each shard from the directories of several nodes.
//!
//! The time of a backup does not show how recent its data is, because the node may have been
//! stopped or cut off. Replicas store the same records, so their last sequence numbers do.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::bail;
use courant::backup::{Archive, ShardLabel};
use courant::cluster::ShardSet;
use courant::inspect::Inspection;

use super::{Restore, series};
use crate::cli::cmd::check;
use crate::cli::failure::sentence;
use crate::cli::folder_report::warn;
use crate::cli::moment::moment_text;
use crate::shards::{self, Shards};

/// The latest backup of one shard in one directory.
pub(super) struct Candidate {
    pub(super) archive: Archive,
    /// The backups that it may depend on.
    pub(super) series: Vec<Archive>,
    label: ShardLabel,
}

/// Returns the number of shards, and the most complete backup of each one that is to be restored.
pub(super) fn choose(command: &Restore) -> anyhow::Result<(u16, BTreeMap<u16, Candidate>)> {
    let is_wanted = |shard: u16| command.shard.is_empty() || command.shard.contains(&shard);
    let (count, all) = candidates(command)?;
    if let Some(shard) = command.shard.iter().find(|shard| **shard >= count) {
        bail!("there is no shard {shard}, because the cluster's shards are 0 to {}", count - 1);
    }
    let mut copies = BTreeMap::<u16, Vec<Candidate>>::new();
    for candidate in all.into_iter().filter(|it| is_wanted(it.label.number)) {
        copies.entry(candidate.label.number).or_default().push(candidate);
    }
    let lacking = (0..count).filter(|shard| is_wanted(*shard) && !copies.contains_key(shard));
    let lacking = lacking.collect::<ShardSet>();
    if !lacking.is_empty() {
        let when = command.before.map(|it| format!(" from before {}", moment_text(it)));
        bail!(
            "nothing was restored, because there is no backup of {}{}. Also list the backup \
             directories of the other nodes, or select the remaining shards with --shard",
            shards::names(lacking),
            when.unwrap_or_default()
        );
    }
    let best = copies.into_iter().filter_map(|(shard, all)| Some((shard, most_complete(all)?)));
    Ok((count, best.collect()))
}

/// Returns the number of shards, and the candidates of all directories, which are of one cluster.
fn candidates(command: &Restore) -> anyhow::Result<(u16, Vec<Candidate>)> {
    let (mut count, mut first, mut all) = (None, None::<(u64, PathBuf)>, Vec::new());
    for from in command.from.iter().map(|from| shards::root_of(from)) {
        let Some(found) = Shards::find(from)? else {
            bail!(
                "{} is not a directory with backups of several shards, so it cannot be combined \
                 with other backups. List the directories that were passed to `courant backup`, \
                 or restore this one by itself",
                from.display()
            );
        };
        if *count.get_or_insert(found.count) != found.count {
            bail!("the directories have different numbers of shards. Use those of one cluster");
        }
        let mut latest = latest_in(command, &found)?;
        if let Some(cluster) = keep_last_cluster(from, &mut latest) {
            let (expected, other) = &*first.get_or_insert_with(|| (cluster, from.to_owned()));
            if *expected != cluster {
                bail!(
                    "nothing was restored, because the backups are from different clusters: {} \
                     from cluster {expected:016x}, and {} from cluster {cluster:016x}. List only \
                     the directories of one cluster. A restore or recovery also creates a new \
                     cluster, and --before selects the backups from before it",
                    other.display(),
                    from.display()
                );
            }
        }
        all.extend(latest);
    }
    Ok((count.unwrap_or(1), all))
}

/// Returns the latest backup of each shard in one directory.
fn latest_in(command: &Restore, found: &Shards) -> anyhow::Result<Vec<Candidate>> {
    let mut latest = Vec::new();
    for (shard, directory) in &found.present {
        let series = series(directory)?;
        let Some(archive) = command.latest(&series).cloned() else { continue };
        let label = archive.shard().filter(|it| (it.number, it.count) == (*shard, found.count));
        let Some(label) = label else {
            let file = archive.path().display();
            bail!("{file} is not a backup of shard {shard}. Move it out of that directory");
        };
        latest.push(Candidate { archive, series, label });
    }
    Ok(latest)
}

/// Returns the cluster that a directory's node has belonged to last, and removes the backups of
/// earlier ones. These remain if the node does not store the same shards after a restore.
fn keep_last_cluster(from: &Path, latest: &mut Vec<Candidate>) -> Option<u64> {
    let known = latest.iter().filter_map(|it| Some((it.archive.created_ms(), it.label.cluster?)));
    let (_, cluster) = known.max()?;
    let is_other = |it: &Candidate| it.label.cluster.is_some_and(|id| id != cluster);
    let has_earlier = |it: &Candidate| {
        let earlier = it.series.iter().filter(|old| old.created_ms() < it.archive.created_ms());
        earlier.filter_map(|old| old.shard()?.cluster).any(|id| id != cluster)
    };
    let others = latest.iter().filter(|it| is_other(it) || has_earlier(it));
    let others = others.map(|it| it.label.number).collect::<ShardSet>();
    if !others.is_empty() {
        warn(&format!(
            "skipped the backups of {} in {} that are from another cluster than its latest \
             ones. To restore the earlier cluster, use --before",
            shards::names(others),
            from.display()
        ));
    }
    latest.retain(|it| !is_other(it));
    Some(cluster)
}

/// Returns the copy with the most records. Among equal ones, it prefers an intact one, and then the
/// latest.
fn most_complete(mut copies: Vec<Candidate>) -> Option<Candidate> {
    if copies.len() == 1 {
        return copies.pop();
    }
    let ranked = copies.into_iter().map(|copy| {
        let extent = extent(&copy).inspect_err(|error| {
            let (file, cause) = (copy.archive.path().display(), sentence(error));
            warn(&format!("cannot read {file}, which may have more recent data: {cause}"));
        });
        ((extent.ok(), copy.archive.created_ms()), copy)
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, copy)| copy)
}

/// Reads a backup, and returns its last sequence number and whether it is intact.
fn extent(copy: &Candidate) -> anyhow::Result<(u64, bool)> {
    let mut inspection = Inspection::begin_on(&copy.archive.disk(&copy.series)?)?;
    let report = check::read(&mut inspection, true)?;
    Ok((report.last_seq(), report.is_whole()))
}
