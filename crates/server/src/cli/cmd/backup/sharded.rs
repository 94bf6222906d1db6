//! Backs up the shards of a node into a directory, which has one series of backups for each shard.

use std::fs;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread::ScopedJoinHandle;

use anyhow::{Context, bail};

use super::each_shard::{EachShard, incomplete};
use super::output::Output;
use super::{Backup, Part, SYNC_WITHIN, catch_up, config_note};
use crate::cli::folder_report::{plural, print, warn};
use crate::shards::{self, Shards};

/// The most attempts to open the shards while the node pauses them.
const PAUSES_MAX: usize = 3;
const NOT_PAUSED: &str = "the node could not pause its shards, so a message that was passing \
                          between two of them can be missing. Check `courant cluster status`, and \
                          repeat the backup";

/// Fails if a directory has the backups of an installation with another number of shards. A restore
/// could then choose the wrong ones.
pub(super) fn check_series(to: &Path, count: u16) -> anyhow::Result<()> {
    let there = shards::count_in(to)?;
    let is_backup = |name: &Path| name.extension().is_some_and(|it| it == "tar");
    if there != count && (there > 1 || shards::contains(to, is_backup)?) {
        bail!(
            "{} contains backups of {}, but the data has {count}. Choose a new directory",
            to.display(),
            plural(there.into(), "shard", "shards")
        );
    }
    Ok(())
}

/// Writes a backup of each shard. The configuration goes into the first one.
pub(super) fn write(
    command: &Backup,
    stored: &Shards,
    config: Option<&Path>,
) -> anyhow::Result<()> {
    let chosen = match command.shard {
        Some(shard) => vec![(shard, stored.directory(shard)?.to_owned())],
        None => stored.present.clone(),
    };
    let mut series = Vec::new();
    for (shard, _) in &chosen {
        let to = shards::backups_of(&command.to, *shard);
        fs::create_dir_all(&to).with_context(|| format!("cannot write to {}", to.display()))?;
        series.push((command.earlier(&to)?, to));
    }
    courant_cluster::set_shard_count(&command.to, stored.count)?;
    let problems = in_parallel(&chosen, |(shard, data)| Some((*shard, catch_up(data)?)));
    for (shard, problem) in problems.iter().flatten() {
        warn(&format!("shard {shard}: {problem}"));
    }
    let (mut config_left, mut parts) = (config, Vec::new());
    for ((shard, data), series) in chosen.iter().zip(&series) {
        let label = stored.label(*shard);
        parts.push((Part { data, shard: Some(label), config: config_left.take() }, series));
    }
    let now_ms = crate::clock::now_ms();
    let start = || in_parallel(&parts, |(part, (earlier, _))| part.start(now_ms, earlier));
    let mut started = None;
    if let Ok(first) = stored.directory(0)
        && chosen.len() > 1
        && courant_cluster::is_member(first)
    {
        let attempt = |_| courant_cluster::while_paused(first, SYNC_WITHIN, start);
        let attempts = if problems.iter().all(Option::is_none) { PAUSES_MAX } else { 0 };
        started = (0..attempts).find_map(attempt);
        if started.is_none() {
            warn(NOT_PAUSED);
        }
    }
    let started = chosen.iter().zip(started.unwrap_or_else(start)).zip(&parts);
    let mut each = EachShard::new(stored, command.json);
    for (((shard, _), backup), (part, (_, to))) in started {
        each.run(*shard, || command.write(part, backup?, Output::open(to, now_ms, command.rate)?))?;
    }
    each.finish()?;
    if !command.json {
        print(&format!("\n{}", config_note(config)))?;
    }
    stored.lack().filter(|_| command.shard.is_none()).map_or(Ok(()), |lack| Err(incomplete(lack)))
}

fn in_parallel<'a, T: Sync, R: Send>(all: &'a [T], work: impl Fn(&'a T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = all.iter().map(|it| scope.spawn(|| work(it))).collect();
        let join = |it: ScopedJoinHandle<'_, R>| it.join().unwrap_or_else(|it| resume_unwind(it));
        threads.into_iter().map(join).collect()
    })
}
