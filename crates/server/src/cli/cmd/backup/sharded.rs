//! Backs up the shards of a node into a directory, which has one series of backups for each shard.

use std::fs;
use std::path::Path;

use anyhow::{Context, bail};

use super::each_shard::{EachShard, incomplete};
use super::output::Output;
use super::{Backup, Part, catch_up, config_note};
use crate::cli::folder_report::{plural, print, warn};
use crate::shards::{self, Shards};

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
    std::thread::scope(|scope| {
        for (shard, data) in &chosen {
            scope.spawn(move || {
                catch_up(data).inspect(|problem| warn(&format!("shard {shard}: {problem}")));
            });
        }
    });
    // All shards are opened before the first is copied, so that they show nearly the same moment.
    let (now_ms, mut config_left, mut started) = (crate::clock::now_ms(), config, Vec::new());
    for ((shard, data), (earlier, to)) in chosen.iter().zip(&series) {
        let label = stored.label(*shard);
        let part = Part { data, shard: Some(label), config: config_left.take() };
        started.push((*shard, part.start(now_ms, earlier), part, to));
    }
    let mut each = EachShard::new(stored, command.json);
    for (shard, backup, part, to) in started {
        each.run(shard, || command.write(&part, backup?, Output::open(to, now_ms, command.rate)?))?;
    }
    each.finish()?;
    if !command.json {
        print(&format!("\n{}", config_note(config)))?;
    }
    stored.lack().filter(|_| command.shard.is_none()).map_or(Ok(()), |lack| Err(incomplete(lack)))
}
