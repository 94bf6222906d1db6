//! The trait for all file access. It models a flat directory and allows fault injection.
//!
//! File names are chosen by this crate, never by a client. Creating, renaming or removing a file is
//! durable only after [`Disk::sync_folder`] has returned.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use crate::direct::{Direct, Staging};
use crate::platform::files;

/// A flat folder of files.
pub trait Disk: Send + Sync {
    /// Opens a file that exists.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Makes a file, or empties the one of that name.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// As [`Disk::open`], for a file that is written in whole sectors and seldom read: it may be
    /// written around the page cache.
    fn open_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.open(name)
    }

    /// As [`Disk::create`], for such a file.
    fn create_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.create(name)
    }

    /// Gives a file another name, in the place of a file that had it.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Names of all files, in no order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Makes all that was created, renamed and removed certain.
    fn sync_folder(&self) -> io::Result<()>;

    /// Takes the folder for this process alone until the guard is dropped; `None` if another has
    /// it.
    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Send + Sync>>>;

    /// A number that nobody can guess.
    fn entropy(&self) -> u64;

    /// How much room the volume of the folder has; `None` if nobody knows, which is taken as
    /// without end.
    fn space(&self) -> io::Result<Option<Space>> {
        Ok(None)
    }

    /// Returns what is not where it was any more: the folder, the lock that was taken on it, or one
    /// of these files. An open file can be written long after its name or its folder is gone.
    fn lost(&self, files: &[&str]) -> Option<String> {
        let _ = files;
        None
    }
}

/// The room on a volume, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Of the volume.
    pub total: u64,
    /// What is taken. Together with what is available it may be less than the total: some is kept
    /// for the system.
    pub used: u64,
    /// What this process may still take.
    pub available: u64,
}

/// One file; all offsets are in bytes.
pub trait File: Send + Sync {
    /// Reads up to `into.len()` bytes; fewer mean the end of the file, or an interruption.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes up to `bytes.len()` bytes and says how many.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;

    /// Makes the contents certain, and what is needed to read them.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the contents and everything else about the file certain.
    fn sync_all(&self) -> io::Result<()>;

    /// Cuts or extends.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes sure of the space up to `len` and extends the file to it; what is new reads as zeros.
    /// Where the file system can't promise space, zeros are written. When it fails, the length is
    /// anything between the old one and `len`.
    fn allocate(&self, len: u64) -> io::Result<()>;

    /// Length.
    fn len(&self) -> io::Result<u64>;

    /// Returns true if it has no contents.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// Writes all of `bytes`, in as many steps as the file takes.
pub(crate) fn write_full(file: &dyn File, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write_at(bytes, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                bytes = bytes.get(written..).unwrap_or(&[]);
                offset += written as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Extends the file to `len` with zeros that are written.
fn write_zeros(file: &dyn File, len: u64) -> io::Result<()> {
    const STEP_BYTES: usize = 1 << 20;
    let mut at = file.len()?;
    let zeros = vec![0; STEP_BYTES];
    while at < len {
        let step = usize::try_from(len - at).unwrap_or(STEP_BYTES).min(STEP_BYTES);
        write_full(file, zeros.get(..step).unwrap_or(&zeros), at)?;
        at += step as u64;
    }
    Ok(())
}

/// Returns true if an operation failed because the disk, or the share of it for this user, is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull, WriteZero};
    matches!(error.kind(), StorageFull | QuotaExceeded | WriteZero)
}

/// Returns true if an operation failed for want of open files or memory, which others give back.
pub(crate) fn is_short(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// Reads until `into` is full or the file ends, and says how much was read.
pub(crate) fn read_full(file: &dyn File, into: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while let Some(room) = into.get_mut(done..).filter(|room| !room.is_empty()) {
        match file.read_at(room, offset + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Returns the contents of a file, up to `bytes_max`.
pub(crate) fn read_all(file: &dyn File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?.min(bytes_max)).unwrap_or(0)];
    let read = read_full(file, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// A folder of the operating system. Files are opened from its handle: when another folder takes
/// its path, nothing is done to that one.
#[derive(Debug)]
pub struct RealDisk {
    /// How its files are opened.
    access: OFlags,
    folder: PathBuf,
    handle: fs::File,
    identity: Identity,
    /// The file that was locked.
    lock: OnceLock<(PathBuf, Identity)>,
    staging: Arc<Staging>,
}

/// What tells a file or folder from another one of the same name: its device and its number there.
type Identity = (u64, u64);

fn identity(path: &Path) -> io::Result<Identity> {
    fs::metadata(path).map(|found| (found.dev(), found.ino()))
}

/// Returns true if something else is there, or nothing. An error that says neither does not count.
fn is_lost(path: &Path, identity_before: Identity) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    match identity(path) {
        Ok(found) => found != identity_before,
        Err(error) => {
            matches!(error.kind(), NotFound | NotADirectory | StaleNetworkFileHandle)
        }
    }
}

impl RealDisk {
    /// Opens a folder and makes it if it is not there, with its parents.
    pub fn new(path: impl AsRef<Path>) -> io::Result<RealDisk> {
        let folder = std::path::absolute(path)?;
        let missing: Vec<&Path> = folder.ancestors().take_while(|above| !above.is_dir()).collect();
        fs::DirBuilder::new().recursive(true).mode(0o750).create(&folder)?;
        for made in missing {
            if let Some(parent) = made.parent() {
                fs::File::open(parent)?.sync_all()?;
            }
        }
        Ok(RealDisk { access: OFlags::RDWR, ..RealDisk::read_only(folder)? })
    }

    /// Opens a folder that is there, for who only reads its files and may have no right to more.
    pub fn read_only(path: impl AsRef<Path>) -> io::Result<RealDisk> {
        let folder = std::path::absolute(path)?;
        let handle = fs::File::open(&folder)?;
        let identity = identity(&folder)?;
        let (lock, staging) = (OnceLock::new(), Arc::default());
        Ok(RealDisk { folder, handle, identity, access: OFlags::RDONLY, lock, staging })
    }

    fn open_with(&self, name: &str, flags: OFlags) -> io::Result<fs::File> {
        let flags = flags | self.access | OFlags::CLOEXEC;
        let open = || rustix::fs::openat(&self.handle, name, flags, Mode::from_raw_mode(0o640));
        Ok(rustix::io::retry_on_intr(open)?.into())
    }

    /// With a second handle, if there is one for it, that writes around the page cache.
    fn log_file(&self, name: &str, flags: OFlags) -> io::Result<Arc<dyn File>> {
        let file = self.open_with(name, flags)?;
        let direct = files::DIRECT.and_then(|flag| self.open_with(name, flag).ok());
        let direct = direct.map(|file| Direct::new(file, &self.staging));
        Ok(Arc::new(RealFile { file, direct }))
    }
}

/// Of a file that is made, or emptied.
const CREATE: OFlags = OFlags::CREATE.union(OFlags::TRUNC);

/// Unlocks a file when it is dropped. Closing the file is not enough, because a child process that
/// another thread is starting shares it for a moment.
struct LockedFile(fs::File);

impl Drop for LockedFile {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl Disk for RealDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile { file: self.open_with(name, OFlags::empty())?, direct: None }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile { file: self.open_with(name, CREATE)?, direct: None }))
    }

    fn open_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.log_file(name, OFlags::empty())
    }

    fn create_log(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.log_file(name, CREATE)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.handle, from, &self.handle, to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.handle, name, AtFlags::empty())?)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.folder)?
            .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()));
        names.collect()
    }

    fn sync_folder(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Send + Sync>>> {
        let file = self.open_with(name, OFlags::CREATE)?;
        match file.try_lock() {
            Ok(()) => {
                let path = self.folder.join(name);
                let identity = identity(&path)?;
                // A folder that is locked again has the same lock file.
                let _ = self.lock.set((path, identity));
                Ok(Some(Box::new(LockedFile(file))))
            }
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn entropy(&self) -> u64 {
        use std::hash::{BuildHasher, RandomState};
        RandomState::new().hash_one(std::process::id())
    }

    fn space(&self) -> io::Result<Option<Space>> {
        let volume = rustix::fs::fstatvfs(&self.handle)?;
        let total = volume.f_blocks.saturating_mul(volume.f_frsize);
        let available = volume.f_bavail.saturating_mul(volume.f_frsize);
        let free = volume.f_bfree.saturating_mul(volume.f_frsize);
        let used = total.saturating_sub(free);
        Ok((total > 0).then_some(Space { total, used, available }))
    }

    fn lost(&self, files: &[&str]) -> Option<String> {
        if is_lost(&self.folder, self.identity) {
            return Some(self.folder.display().to_string());
        }
        if let Some((path, _)) = self.lock.get().filter(|(path, it)| is_lost(path, *it)) {
            return Some(path.display().to_string());
        }
        let names: HashSet<String> = self.list().ok()?.into_iter().collect();
        // A list that is read while names are changed may lack one.
        let is_gone = |name: &str| {
            let found = rustix::fs::statat(&self.handle, name, AtFlags::empty());
            found.err() == Some(Errno::NOENT)
        };
        let lost = files.iter().find(|name| !names.contains(**name) && is_gone(name))?;
        Some((*lost).to_owned())
    }
}

struct RealFile {
    file: fs::File,
    direct: Option<Direct>,
}

impl File for RealFile {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let direct = self.direct.as_ref().and_then(|direct| direct.write_at(bytes, offset));
        direct.unwrap_or_else(|| self.file.write_at(bytes, offset))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if files::try_allocate(&self.file, len)? { Ok(()) } else { write_zeros(self, len) }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

/// Turns the error for a missing file into `None`.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Opens a file, and creates it if it is missing.
pub(crate) fn open_or_create(disk: &dyn Disk, name: &str) -> io::Result<Arc<dyn File>> {
    if_exists(disk.open(name))?.map_or_else(|| disk.create(name), Ok)
}
