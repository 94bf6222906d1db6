//! The directory model, without I/O: numbered files, their names, and what survives a power
//! failure.
//!
//! Creating, changing or removing a name is durable only after its own directory is synced. Until
//! then, a power failure may leave the old state, the new state, or any subset of several changes.
//! A rename is atomic, so syncing either of its directories makes it durable. An unlinked file
//! exists as long as it is open.

use std::collections::{BTreeMap, HashSet};

use rustix::io::Errno;

use crate::contents::{Contents, FILE_BYTES_MAX};

/// What a file takes up is counted in these.
const BLOCK_BYTES: u64 = 4096;

/// How much of what was not synced a cut keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Nothing: the harshest that a disk may do.
    Nothing,
    /// All, as after a `kill -9` alone.
    All,
    /// Each part with one chance in two.
    Some,
}

impl Keep {
    /// Returns true if one part is kept.
    pub(crate) fn takes(self, below: &mut dyn FnMut(u64) -> u64) -> bool {
        match self {
            Keep::Nothing => false,
            Keep::All => true,
            Keep::Some => below(2) == 0,
        }
    }
}

/// What a cut had to decide on, and what it kept of that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// Bytes written and not synced.
    pub bytes_unsynced: u64,
    /// Of these, the ones that are still there.
    pub bytes_kept: u64,
    /// Changes of names not synced.
    pub names_unsynced: u64,
    /// Of these, the ones that are still there.
    pub names_kept: u64,
}

impl Forgotten {
    /// Adds another cut.
    pub fn add(&mut self, other: &Self) {
        self.bytes_unsynced += other.bytes_unsynced;
        self.bytes_kept += other.bytes_kept;
        self.names_unsynced += other.names_unsynced;
        self.names_kept += other.names_kept;
    }
}

/// The number of a directory, and a name in it.
pub type Name = (u64, String);

#[derive(Clone, Debug)]
enum NameChange {
    Link { name: Name, file: u64 },
    Unlink { name: Name },
    Rename { from: Name, to: Name, file: u64 },
}

impl NameChange {
    fn directories(&self) -> [u64; 2] {
        match self {
            Self::Link { name, .. } | Self::Unlink { name } => [name.0; 2],
            Self::Rename { from, to, .. } => [from.0, to.0],
        }
    }
}

#[derive(Debug, Default)]
struct Inode {
    contents: Contents,
    handles: u64,
    is_directory: bool,
}

/// A tree of directories and files.
#[derive(Debug, Default)]
pub struct Volume {
    files: BTreeMap<u64, Inode>,
    names: BTreeMap<Name, u64>,
    durable_names: BTreeMap<Name, u64>,
    pending: Vec<NameChange>,
    last: u64,
    capacity: Option<u64>,
    ballast: u64,
}

impl Volume {
    /// The number of the root directory.
    pub const ROOT: u64 = 1;

    /// Creates an empty volume. With a capacity in bytes, it rejects writes beyond that.
    pub fn new(capacity: Option<u64>) -> Self {
        let root = Inode { is_directory: true, ..Inode::default() };
        let files = BTreeMap::from([(Self::ROOT, root)]);
        Self { files, last: Self::ROOT, capacity, ..Self::default() }
    }

    /// The file of a name.
    pub fn find(&self, name: &Name) -> Option<u64> {
        self.names.get(name).copied()
    }

    /// Returns the names and files in a directory, in the order of the names.
    pub fn names(&self, directory: u64) -> impl Iterator<Item = (&str, u64)> {
        let names = self.names.range((directory, String::new())..(directory + 1, String::new()));
        names.map(|((_, name), file)| (name.as_str(), *file))
    }

    /// Returns true if the file is a directory.
    pub fn is_directory(&self, file: u64) -> bool {
        self.files.get(&file).is_some_and(|inode| inode.is_directory)
    }

    /// Occupies all but `free` bytes, as another program would. `None` releases that space.
    pub fn leave_free(&mut self, free: Option<u64>) {
        self.ballast = 0;
        if let (Some(free), (used, Some(capacity))) = (free, self.usage()) {
            self.ballast = capacity.saturating_sub(used + free);
        }
    }

    /// The bytes of a file.
    pub fn bytes(&self, file: u64) -> Result<&[u8], Errno> {
        self.files.get(&file).map(|inode| inode.contents.bytes()).ok_or(Errno::NOENT)
    }

    /// (bytes in use, capacity)
    pub fn usage(&self) -> (u64, Option<u64>) {
        let used = self.files.values().map(|inode| blocks(inode.contents.bytes().len() as u64));
        (used.sum::<u64>() * BLOCK_BYTES + self.ballast, self.capacity)
    }

    /// Makes an empty file and opens it.
    pub fn create(&mut self, name: Name) -> u64 {
        self.link(name, Inode { handles: 1, ..Inode::default() })
    }

    /// Makes an empty directory.
    pub fn create_directory(&mut self, name: Name) -> u64 {
        self.link(name, Inode { is_directory: true, ..Inode::default() })
    }

    /// Somebody has the file open.
    pub fn open(&mut self, file: u64) -> Result<(), Errno> {
        self.files.get_mut(&file).ok_or(Errno::NOENT)?.handles += 1;
        Ok(())
    }

    /// One of those has closed it.
    pub fn close(&mut self, file: u64) {
        if let Some(inode) = self.files.get_mut(&file) {
            inode.handles = inode.handles.saturating_sub(1);
            if inode.handles == 0 && !self.named().contains(&file) {
                self.files.remove(&file);
            }
        }
    }

    /// Writes.
    pub fn write(&mut self, file: u64, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        let end = offset.checked_add(bytes.len() as u64).ok_or(Errno::FBIG)?;
        self.grow(file, end)?;
        let inode = self.files.get_mut(&file).ok_or(Errno::NOENT)?;
        inode.contents.write(usize::try_from(offset).map_err(|_| Errno::FBIG)?, bytes);
        Ok(())
    }

    /// Cuts, or extends by zeros that are reserved.
    pub fn set_length(&mut self, file: u64, length: u64) -> Result<(), Errno> {
        self.grow(file, length)?;
        let inode = self.files.get_mut(&file).ok_or(Errno::NOENT)?;
        inode.contents.set_length(usize::try_from(length).map_err(|_| Errno::FBIG)?);
        Ok(())
    }

    /// Reserves space, without cutting.
    pub fn reserve(&mut self, file: u64, length: u64) -> Result<(), Errno> {
        if length > self.bytes(file)?.len() as u64 { self.set_length(file, length) } else { Ok(()) }
    }

    /// Removes the name of a file or of an empty directory.
    pub fn unlink(&mut self, name: Name) -> Result<(), Errno> {
        self.ensure_empty(&name)?;
        self.names.remove(&name).ok_or(Errno::NOENT)?;
        self.pending.push(NameChange::Unlink { name });
        self.forget_unused();
        Ok(())
    }

    /// Renames a file or directory, replacing a file or an empty directory with the new name.
    pub fn rename(&mut self, from: Name, to: Name) -> Result<(), Errno> {
        self.ensure_empty(&to)?;
        let file = self.names.remove(&from).ok_or(Errno::NOENT)?;
        self.names.insert(to.clone(), file);
        self.pending.push(NameChange::Rename { from, to, file });
        self.forget_unused();
        Ok(())
    }

    /// Names the changes of a file so far.
    pub fn mark(&self, file: u64) -> u64 {
        self.files.get(&file).map_or(0, |inode| inode.contents.mark())
    }

    /// The changes of a file before `mark` are certain from now on.
    pub fn sync_to(&mut self, file: u64, mark: u64) {
        if let Some(inode) = self.files.get_mut(&file) {
            inode.contents.sync_to(mark);
        }
    }

    /// Makes the names in a directory durable, along with the changes that they depend on.
    pub fn sync_names(&mut self, directory: u64) {
        let mut synced = HashSet::from([directory]);
        let newest_first = std::mem::take(&mut self.pending).into_iter().rev();
        let (kept, left): (Vec<_>, Vec<_>) = newest_first.partition(|change| {
            let is_synced = change.directories().iter().any(|it| synced.contains(it));
            if is_synced {
                synced.extend(change.directories());
            }
            is_synced
        });
        for change in kept.into_iter().rev() {
            self.keep_name(change);
        }
        self.pending = left.into_iter().rev().collect();
        self.forget_unused();
    }

    /// The power fails while nobody works in the folder. `below(n)` gives a number below `n`.
    pub fn cut(&mut self, keep: Keep, tear: usize, below: &mut dyn FnMut(u64) -> u64) -> Forgotten {
        let mut forgotten = Forgotten::default();
        for change in std::mem::take(&mut self.pending) {
            forgotten.names_unsynced += 1;
            if keep.takes(below) {
                forgotten.names_kept += 1;
                self.keep_name(change);
            }
        }
        self.names.clone_from(&self.durable_names);
        for inode in self.files.values_mut() {
            inode.handles = 0;
            inode.contents.cut(keep, tear, below, &mut forgotten);
        }
        self.forget_unused();
        forgotten
    }

    fn link(&mut self, name: Name, inode: Inode) -> u64 {
        self.last += 1;
        let file = self.last;
        self.files.insert(file, inode);
        self.names.insert(name.clone(), file);
        self.pending.push(NameChange::Link { name, file });
        file
    }

    fn ensure_empty(&self, name: &Name) -> Result<(), Errno> {
        let has_entries = self.find(name).is_some_and(|file| self.names(file).next().is_some());
        if has_entries { Err(Errno::NOTEMPTY) } else { Ok(()) }
    }

    fn keep_name(&mut self, change: NameChange) {
        match change {
            NameChange::Link { name, file } => {
                self.durable_names.insert(name, file);
            }
            NameChange::Unlink { name } => {
                self.durable_names.remove(&name);
            }
            NameChange::Rename { to, file, .. } => {
                self.durable_names.retain(|_, other| *other != file);
                self.durable_names.insert(to, file);
            }
        }
    }

    fn grow(&self, file: u64, length: u64) -> Result<(), Errno> {
        let now = self.bytes(file)?.len() as u64;
        if length > FILE_BYTES_MAX {
            return Err(Errno::FBIG);
        }
        let more = blocks(length).saturating_sub(blocks(now)) * BLOCK_BYTES;
        match self.capacity {
            Some(capacity) if more > 0 && self.usage().0 + more > capacity => Err(Errno::NOSPC),
            _ => Ok(()),
        }
    }

    /// Removes the files without a name that nobody has open, and the names in such directories.
    fn forget_unused(&mut self) {
        loop {
            let (named, before) = (self.named(), self.files.len());
            self.files.retain(|file, inode| inode.handles > 0 || named.contains(file));
            if self.files.len() == before {
                return;
            }
            let exists = |directory: &u64| self.files.contains_key(directory);
            self.names.retain(|name, _| exists(&name.0));
            self.durable_names.retain(|name, _| exists(&name.0));
            self.pending.retain(|change| change.directories().iter().any(exists));
        }
    }

    /// The files that have a name, now or after a cut.
    fn named(&self) -> HashSet<u64> {
        let made = self.pending.iter().filter_map(|change| match change {
            NameChange::Link { file, .. } | NameChange::Rename { file, .. } => Some(file),
            NameChange::Unlink { .. } => None,
        });
        let named = self.names.values().chain(self.durable_names.values()).chain(made);
        named.copied().chain([Self::ROOT]).collect()
    }
}

fn blocks(bytes: u64) -> u64 {
    bytes.div_ceil(BLOCK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn top(name: &str) -> Name {
        (Volume::ROOT, name.to_owned())
    }

    fn cut(volume: &mut Volume, keep: Keep, mut choice: u64) -> Vec<(String, Vec<u8>)> {
        volume.cut(keep, 512, &mut |end| {
            choice = choice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (choice >> 33) % end
        });
        let names: Vec<_> =
            volume.names(Volume::ROOT).map(|(name, file)| (name.to_owned(), file)).collect();
        let bytes = |file| volume.bytes(file).unwrap().to_vec();
        names.into_iter().map(|(name, file)| (name, bytes(file))).collect()
    }

    /// `manifest` is replaced by a file that was synced before the rename, and the folder after.
    fn replaced(is_file_synced: bool, is_folder_synced: bool) -> Volume {
        let mut volume = Volume::new(None);
        let old = volume.create(top("manifest"));
        volume.write(old, 0, b"old").unwrap();
        volume.sync_to(old, volume.mark(old));
        volume.sync_names(Volume::ROOT);
        let new = volume.create(top("manifest.new"));
        volume.write(new, 0, b"new").unwrap();
        if is_file_synced {
            volume.sync_to(new, volume.mark(new));
        }
        volume.rename(top("manifest.new"), top("manifest")).unwrap();
        if is_folder_synced {
            volume.sync_names(Volume::ROOT);
        }
        volume
    }

    #[test]
    fn a_rename_is_certain_once_the_folder_was_synced() {
        let names = cut(&mut replaced(true, true), Keep::Nothing, 1);
        assert_eq!(names, [("manifest".to_owned(), b"new".to_vec())]);
        let names = cut(&mut replaced(true, false), Keep::Nothing, 1);
        assert_eq!(names, [("manifest".to_owned(), b"old".to_vec())]);
        let names = cut(&mut replaced(false, true), Keep::Nothing, 1);
        assert_eq!(names, [("manifest".to_owned(), Vec::new())], "the name came before the bytes");
        for choice in 0..100 {
            let names = cut(&mut replaced(true, false), Keep::Some, choice);
            let of =
                |name: &str| names.iter().find(|(named, _)| named == name).map(|(_, b)| &b[..]);
            assert!([Some(&b"old"[..]), Some(b"new")].contains(&of("manifest")), "{choice}");
        }
    }

    #[test]
    fn a_removed_file_may_come_back_until_the_folder_was_synced() {
        let mut volume = replaced(true, true);
        volume.unlink(top("manifest")).unwrap();
        assert_eq!(volume.find(&top("manifest")), None);
        assert_eq!(cut(&mut volume, Keep::Nothing, 1).len(), 1);
        volume.unlink(top("manifest")).unwrap();
        volume.sync_names(Volume::ROOT);
        assert_eq!(cut(&mut volume, Keep::Nothing, 1), []);
        assert_eq!(volume.usage().0, 0);
    }

    #[test]
    fn an_open_file_lives_without_a_name() {
        let mut volume = Volume::new(None);
        let file = volume.create(top("a"));
        volume.write(file, 0, b"x").unwrap();
        volume.unlink(top("a")).unwrap();
        volume.sync_names(Volume::ROOT);
        assert_eq!(volume.bytes(file), Ok(&b"x"[..]));
        volume.close(file);
        assert!(volume.bytes(file).is_err());
    }

    #[test]
    fn a_full_volume_refuses_more_and_takes_what_was_reserved() {
        let mut volume = Volume::new(Some(64 << 10));
        let file = volume.create(top("a"));
        volume.reserve(file, 48 << 10).unwrap();
        let other = volume.create(top("b"));
        assert_eq!(volume.write(other, 0, &[1].repeat(17 << 10)), Err(Errno::NOSPC));
        volume.write(other, 0, &[1].repeat(16 << 10)).unwrap();
        volume.write(file, 4 << 10, &[2].repeat(44 << 10)).unwrap();
        assert_eq!(volume.write(file, 48 << 10, &[2]), Err(Errno::NOSPC));
        volume.set_length(file, 0).unwrap();
        volume.write(other, 16 << 10, &[1].repeat(40 << 10)).unwrap();
    }

    #[test]
    fn each_directory_needs_its_own_sync() {
        for (is_root_synced, is_inner_synced) in [(true, true), (true, false), (false, true)] {
            let mut volume = Volume::new(None);
            let inner = volume.create_directory(top("inner"));
            let name = (inner, "file".to_owned());
            volume.create(name.clone());
            if is_root_synced {
                volume.sync_names(Volume::ROOT);
            }
            if is_inner_synced {
                volume.sync_names(inner);
            }
            assert_eq!(cut(&mut volume, Keep::Nothing, 1).len(), usize::from(is_root_synced));
            assert_eq!(volume.find(&name).is_some(), is_root_synced && is_inner_synced);
        }
    }

    #[test]
    fn a_renamed_directory_has_one_name_and_keeps_its_files() {
        for choice in 0..20 {
            let mut volume = Volume::new(None);
            let inner = volume.create_directory(top("a"));
            let file = volume.create((inner, "file".to_owned()));
            volume.sync_names(inner);
            volume.sync_names(Volume::ROOT);
            assert_eq!(volume.unlink(top("a")), Err(Errno::NOTEMPTY));
            volume.rename(top("a"), top("b")).unwrap();
            volume.rename(top("b"), top("c")).unwrap();
            assert_eq!(cut(&mut volume, Keep::Some, choice).len(), 1);
            assert_eq!(volume.names(inner).collect::<Vec<_>>(), [("file", file)]);
        }
    }

    #[test]
    fn a_removed_directory_frees_its_space_and_ballast_takes_the_rest() {
        let mut volume = Volume::new(Some(64 << 10));
        let inner = volume.create_directory(top("a"));
        let file = volume.create((inner, "file".to_owned()));
        volume.leave_free(Some(4096));
        volume.reserve(file, 4096).unwrap();
        assert_eq!(volume.reserve(file, 4097), Err(Errno::NOSPC));
        volume.leave_free(None);
        volume.close(file);
        volume.sync_names(inner);
        volume.unlink((inner, "file".to_owned())).unwrap();
        volume.unlink(top("a")).unwrap();
        volume.sync_names(Volume::ROOT);
        assert_eq!(volume.usage().0, 0);
    }
}
