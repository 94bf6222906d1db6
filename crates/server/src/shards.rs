//! Finds the shards in the data directory of a cluster node, or in a directory of its backups.
//!
//! Both keep shard N in `shards/N`, and the number of shards in `shards/count`. The exception is
//! shard 0 of a data directory, which is in the directory itself.

use std::path::{Path, PathBuf};

use anyhow::bail;
use courant::backup::ShardLabel;
use courant::cluster::{ShardSet, shard_of_seq};
use courant::inspect::Report;
use courant_cluster::{shard_count, shard_directory};

const SHARDS_DIRECTORY: &str = "shards";

/// The shards that a directory contains, if its cluster has several.
#[derive(Debug, Clone)]
pub(crate) struct Shards {
    root: PathBuf,
    /// The number of shards in the cluster.
    pub(crate) count: u16,
    /// The shards that have data here, in order, each with its directory.
    pub(crate) present: Vec<(u16, PathBuf)>,
}

impl Shards {
    /// Returns `None` for any other path.
    pub(crate) fn find(root: &Path) -> anyhow::Result<Option<Self>> {
        let count = count_in(root)?;
        if count == 1 {
            return Ok(None);
        }
        let mut present = Vec::new();
        for shard in 0..count {
            let (data, backups) = (shard_directory(root, shard), backups_of(root, shard));
            if contains(&data, |name| {
                name == Path::new("manifest") || name == Path::new("manifest.2")
            })? {
                present.push((shard, data));
            } else if contains(&backups, |name| name.extension().is_some_and(|it| it == "tar"))? {
                present.push((shard, backups));
            }
        }
        Ok(Some(Self { root: root.to_owned(), count, present }))
    }

    /// Returns the shards that have no data here.
    pub(crate) fn missing(&self) -> ShardSet {
        self.present.iter().fold(ShardSet::all(self.count), |all, (shard, _)| all.without(*shard))
    }

    /// Returns the directory of a shard, which must have data here.
    pub(crate) fn directory(&self, shard: u16) -> anyhow::Result<&Path> {
        if let Some((_, directory)) = self.present.iter().find(|(it, _)| *it == shard) {
            return Ok(directory);
        }
        let (root, last) = (self.root.display(), self.count - 1);
        if shard > last {
            bail!("there is no shard {shard}, because the shards of {root} are 0 to {last}");
        }
        bail!("{root} does not contain shard {shard}. `courant cluster status` lists its nodes")
    }

    /// Returns the label for a backup of a shard in a node's data directory.
    pub(crate) fn label(&self, shard: u16) -> ShardLabel {
        let cluster = courant_cluster::cluster_id(&shard_directory(&self.root, shard));
        ShardLabel::new(shard, self.count).with_cluster(cluster)
    }

    /// Returns a sentence that names the missing shards, if there are any.
    pub(crate) fn lack(&self) -> Option<String> {
        let (root, missing) =
            (self.root.display(), Some(self.missing()).filter(|it| !it.is_empty())?);
        Some(format!("{root} does not contain {} (of {} shards)", names(missing), self.count))
    }
}

/// Returns the number of shards of the cluster that a directory comes from, or else 1.
pub(crate) fn count_in(root: &Path) -> anyhow::Result<u16> {
    Ok(if root.join(SHARDS_DIRECTORY).is_dir() { shard_count(root)? } else { 1 })
}

/// Returns `DIR` for the path `DIR/shards`, to which `DIR/*` expands, and any other path as it is.
pub(crate) fn root_of(path: &Path) -> &Path {
    if !(path.ends_with(SHARDS_DIRECTORY) && path.join("count").is_file()) {
        return path;
    }
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Fails if the records that were found at `path`, the place of `shard`, are those of another one.
pub(crate) fn check_records(path: &Path, shard: u16, report: &Report) -> anyhow::Result<()> {
    let last_seq = report.last_seq();
    let found = shard_of_seq(last_seq);
    if last_seq > 0 && found != shard {
        bail!(
            "{} must be shard {shard}, but contains the data of shard {found}. Put each shard in \
             its original place",
            path.display()
        );
    }
    Ok(())
}

/// Returns the directory that has the backups of a shard.
pub(crate) fn backups_of(root: &Path, shard: u16) -> PathBuf {
    root.join(SHARDS_DIRECTORY).join(shard.to_string())
}

/// Returns the directory that a path selects together with `--shard`.
pub(crate) fn select(path: &Path, shard: u16) -> anyhow::Result<PathBuf> {
    let Some(shards) = Shards::find(path)? else {
        bail!("{} is not a directory with several shards. Remove --shard", path.display());
    };
    shards.directory(shard).map(Path::to_owned)
}

/// Returns the node's directory and the shard, if the path is that of a shard other than shard 0.
pub(crate) fn enclosing(path: &Path) -> Option<(PathBuf, u16)> {
    let path = path.canonicalize().ok()?;
    let (root, shard) = (path.ancestors().nth(2)?, path.file_name()?.to_str()?.parse().ok()?);
    let is_shard = shard_directory(root, shard) == path && shard < count_in(root).ok()?;
    is_shard.then(|| (root.to_owned(), shard))
}

/// Fails if the path is a part of a directory with several shards, and not all of it.
pub(crate) fn reject_part(path: &Path) -> anyhow::Result<()> {
    if let Some((root, shard)) = enclosing(path) {
        bail!(
            "{} contains only shard {shard} of a cluster. Specify the node's directory, {}",
            path.display(),
            root.display()
        );
    }
    Ok(())
}

/// Fails if a standalone broker would serve only one of several shards from this directory.
pub(crate) fn reject_standalone(data: &Path) -> anyhow::Result<()> {
    reject_part(data)?;
    if let count @ 2.. = count_in(data)? {
        bail!(
            "the directory comes from a cluster with {count} shards, so it cannot run standalone. \
             Start it with the cluster options and --cluster-shards {count}. After a restore or \
             `courant cluster recover`, --cluster-peers can list this node alone"
        );
    }
    Ok(())
}

/// Formats a set as `shard 2` or `shards 2, 5`.
pub(crate) fn names(shards: ShardSet) -> String {
    let numbers: Vec<_> = shards.iter().map(|shard| shard.to_string()).collect();
    format!("{} {}", if numbers.len() == 1 { "shard" } else { "shards" }, numbers.join(", "))
}

/// Returns true if a directory has an entry with a matching name. It may be missing.
pub(crate) fn contains(directory: &Path, is_it: impl Fn(&Path) -> bool) -> anyhow::Result<bool> {
    match directory.read_dir() {
        Ok(entries) => Ok(entries.flatten().any(|entry| is_it(Path::new(&entry.file_name())))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => bail!("cannot read {}: {error}", directory.display()),
    }
}
