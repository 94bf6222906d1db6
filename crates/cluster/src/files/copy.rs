//! Replaces the write-ahead log with a copy from another node.
//!
//! The name of the copy's directory records the progress, so a restart can finish the job:
//!
//! 1. `incoming`: the files are arriving. A restart discards them.
//! 2. `received`: the copy is complete and synced, and the old files are being deleted.
//! 3. `installing`: the old files are gone, and the new ones are being moved into place.

use super::identity::Identity;
use super::{Paths, remove_directory, sync_directory, write_atomically};
use courant_storage::is_wal_file;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

/// The bytes after which a file is synced. One long sync would delay those of the Raft log.
const SYNC_BYTES: usize = 8 << 20;

/// A copy that is arriving. Dropping it deletes its files.
#[derive(Debug)]
pub(crate) struct Incoming {
    paths: Paths,
    directory: PathBuf,
    current: Option<(String, File)>,
    unsynced_bytes: usize,
}

impl Incoming {
    pub(crate) fn begin(paths: &Paths) -> io::Result<Self> {
        let directory = paths.raft().join("incoming");
        remove_directory(&directory)?;
        fs::create_dir(&directory)?;
        Ok(Self { paths: paths.clone(), directory, current: None, unsynced_bytes: 0 })
    }

    /// Appends to a file. All pieces of a file must be consecutive.
    pub(crate) fn write(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if self.current.as_ref().is_none_or(|(current, _)| current != name) {
            if !is_wal_file(name) || name.contains('/') {
                return Err(io::Error::other(format!("unexpected file {name:?} in the copy")));
            }
            self.sync_file()?;
            let path = self.directory.join(name);
            let file = File::options().write(true).create_new(true).mode(0o640).open(path)?;
            self.current = Some((name.to_owned(), file));
        }
        self.current.iter_mut().try_for_each(|(_, file)| file.write_all(bytes))?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= SYNC_BYTES { self.sync_file() } else { Ok(()) }
    }

    fn sync_file(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.current.iter().try_for_each(|(_, file)| file.sync_all())
    }

    /// Makes the copy durable, and checks that its last file has arrived.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.sync_file()?;
        if !self.directory.join("manifest").exists() {
            return Err(io::Error::other("the copy is incomplete"));
        }
        sync_directory(&self.directory)
    }

    /// Replaces the write-ahead log, which must be closed.
    pub(crate) fn install(self) -> io::Result<()> {
        fs::rename(&self.directory, self.paths.raft().join("received"))?;
        resume(&self.paths)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let _ = remove_directory(&self.directory);
    }
}

/// Moves a closed replica to another directory. Its identity also stays, so that the node rejoins.
/// If that directory has the identity after a restart, another call completes the move.
pub(crate) fn set_aside(from: &Paths, to: &Paths) -> io::Result<()> {
    let identity = fs::read(Identity::path(from))?;
    write_atomically(&Identity::path(to), &identity).map_err(io::Error::other)?;
    for entry in fs::read_dir(&from.data)?.collect::<io::Result<Vec<_>>>()? {
        if entry.file_name().to_str().is_some_and(is_wal_file) {
            fs::rename(entry.path(), to.data.join(entry.file_name()))?;
        }
    }
    if !to.log().exists() {
        fs::rename(from.log(), to.log())?;
    }
    [&to.data, &to.raft(), &from.data, &from.raft()].iter().try_for_each(|it| sync_directory(it))
}

/// Completes an installation that has begun, and discards an incomplete copy.
pub(crate) fn resume(paths: &Paths) -> io::Result<()> {
    let raft = paths.raft();
    let (received, installing) = (raft.join("received"), raft.join("installing"));
    remove_directory(&raft.join("incoming"))?;
    if received.exists() {
        sync_directory(&raft)?;
        for entry in fs::read_dir(&paths.data)?.collect::<io::Result<Vec<_>>>()? {
            if entry.file_name().to_str().is_some_and(is_wal_file) {
                fs::remove_file(entry.path())?;
            }
        }
        sync_directory(&paths.data)?;
        fs::rename(&received, &installing)?;
    }
    if installing.exists() {
        sync_directory(&raft)?;
        for entry in fs::read_dir(&installing)?.collect::<io::Result<Vec<_>>>()? {
            fs::rename(entry.path(), paths.data.join(entry.file_name()))?;
        }
        sync_directory(&paths.data)?;
        fs::remove_dir(&installing)?;
        sync_directory(&raft)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(paths: &Paths) -> Vec<String> {
        let files = fs::read_dir(&paths.data).unwrap().map(Result::unwrap);
        let mut all: Vec<_> = files
            .filter_map(|it| Some((it.file_name(), fs::read_to_string(it.path()).ok()?)))
            .map(|(name, text)| format!("{} {text}", name.display()))
            .collect();
        all.sort();
        all
    }

    #[test]
    fn a_restart_at_any_step_leaves_either_the_old_files_or_the_new_ones() {
        let old = ["1.segment old", "courant.toml kept", "manifest old"];
        let new = ["2.segment new", "courant.toml kept", "manifest new"];
        for (stage, files, expected) in [
            ("incoming", &["1.segment", "manifest"][..], old),
            ("received", &["1.segment", "manifest"], new),
            ("received", &["manifest"], new),
            ("installing", &[], new),
        ] {
            let data = tempfile::tempdir().unwrap();
            let paths = Paths::new(data.path());
            let copy = paths.raft().join(stage);
            fs::create_dir_all(&copy).unwrap();
            fs::write(data.path().join("courant.toml"), "kept").unwrap();
            for name in files {
                fs::write(data.path().join(name), "old").unwrap();
            }
            let moved = if stage == "installing" { data.path() } else { &copy };
            fs::write(moved.join("2.segment"), "new").unwrap();
            fs::write(copy.join("manifest"), "new").unwrap();
            resume(&paths).unwrap();
            assert_eq!(contents(&paths), expected, "{stage} {files:?}");
            assert_eq!(fs::read_dir(paths.raft()).unwrap().count(), 0);
        }
    }

    #[test]
    fn a_copy_accepts_only_files_of_the_write_ahead_log() {
        let data = tempfile::tempdir().unwrap();
        let paths = Paths::new(data.path());
        fs::create_dir(paths.raft()).unwrap();
        let mut incoming = Incoming::begin(&paths).unwrap();
        assert!(incoming.write("../1.segment", b"x").is_err());
        assert!(incoming.write("courant.toml", b"x").is_err());
        incoming.write("1.segment", b"x").unwrap();
        assert!(incoming.finish().is_err());
    }
}
