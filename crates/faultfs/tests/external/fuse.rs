//! The folder through the operating system: that a process finds what it expects of a folder, and
//! that a cut takes what was not synced.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use courant_faultfs::mount::{Mount, Syncs, why_not};
use courant_faultfs::{Forgotten, Keep};
use rustix::fs::{FallocateFlags, fallocate};

struct Point(PathBuf);

impl Point {
    fn new(name: &str) -> Self {
        assert_eq!(why_not(), None, "this test has to mount a FUSE file system");
        let point = std::env::temp_dir().join(format!("faultfs-{}-{name}", std::process::id()));
        Self(point)
    }
}

impl Drop for Point {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

fn synced(path: &Path, bytes: &[u8]) -> File {
    let mut file = File::create(path).expect("a file");
    file.write_all(bytes).expect("a write");
    file.sync_data().expect("a sync");
    file
}

fn nothing(mount: &mut Mount) -> Forgotten {
    mount.cut(Keep::Nothing, 512, &mut |_| 0).expect("a cut")
}

#[test]
fn what_was_not_synced_is_gone() {
    let point = Point::new("gone");
    let mut mount = Mount::new(&point.0, None).unwrap();
    let file = |name: &str| point.0.join(name);
    let mut log = synced(&file("log"), b"synced ");
    File::open(&point.0).unwrap().sync_all().unwrap();
    log.write_all(b"not").unwrap();
    synced(&file("nameless"), b"x");
    drop(log);
    assert_eq!(fs::read(file("log")).unwrap(), b"synced not");
    let forgotten = nothing(&mut mount);
    assert_eq!((forgotten.bytes_unsynced, forgotten.names_unsynced), (3, 1));
    assert_eq!(fs::read(file("log")).unwrap(), b"synced ");
    assert!(!file("nameless").exists());
    // Goes on as a folder does.
    fs::rename(file("log"), file("log.old")).unwrap();
    let names: Vec<_> = fs::read_dir(&point.0).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(names, ["log.old"]);
    fs::remove_file(file("log.old")).unwrap();
    nothing(&mut mount);
    assert_eq!(fs::read(file("log")).unwrap(), b"synced ");
}

#[test]
fn it_is_the_folder_that_a_log_needs() {
    let point = Point::new("needs");
    let _mount = Mount::new(&point.0, Some(1 << 20)).unwrap();
    let path = point.0.join("log");
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
    assert!(file.try_lock().is_ok());
    let other = OpenOptions::new().read(true).write(true).open(&path).unwrap();
    assert!(other.try_lock().is_err(), "a lock holds");
    fallocate(&file, FallocateFlags::empty(), 0, 512 << 10).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 512 << 10);
    let direct = i32::try_from(rustix::fs::OFlags::DIRECT.bits()).unwrap();
    let direct = OpenOptions::new().write(true).custom_flags(direct).open(&path);
    if let Ok(direct) = direct {
        let buffer = vec![7u8; 8192];
        let start = buffer.as_ptr().align_offset(4096);
        direct.write_at(&buffer[start..start + 4096], 4096).unwrap();
        let mut read = [0; 4];
        file.read_exact_at(&mut read, 4096).unwrap();
        assert_eq!(read, [7; 4]);
    }
    let full = fallocate(&file, FallocateFlags::empty(), 0, 2 << 20);
    assert_eq!(full, Err(rustix::io::Errno::NOSPC));
    fs::remove_file(&path).unwrap();
    file.write_all_at(b"lives without a name", 0).unwrap();
    let space = rustix::fs::statvfs(&point.0).unwrap();
    assert_eq!(space.f_blocks * space.f_frsize, 1 << 20);
}

#[test]
fn a_held_sync_holds_only_itself() {
    let point = Point::new("held");
    let mount = Mount::new(&point.0, None).unwrap();
    let path = point.0.join("log");
    let file = synced(&path, b"a");
    mount.set_syncs(Syncs::Held);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| file.sync_data());
        while mount.held() == 0 {
            std::thread::yield_now();
        }
        fs::write(point.0.join("other"), b"goes on").unwrap();
        assert_eq!(fs::read(point.0.join("other")).unwrap(), b"goes on");
        assert!(!waiting.is_finished());
        mount.set_syncs(Syncs::Kept);
        waiting.join().unwrap().unwrap();
    });
}

#[test]
fn subdirectories_are_renamed_synced_and_removed() {
    let point = Point::new("tree");
    let mut mount = Mount::new(&point.0, None).unwrap();
    let path = |name: &str| point.0.join(name);
    let sync = |name: &str| File::open(path(name)).unwrap().sync_all().unwrap();
    fs::create_dir_all(path("a/b")).unwrap();
    for number in 0..200 {
        synced(&path(&format!("a/b/{number:032}")), b"x");
    }
    ["a/b", "a", "."].into_iter().for_each(sync);
    fs::rename(path("a/b"), path("c")).unwrap();
    nothing(&mut mount);
    fs::rename(path("a/b"), path("c")).unwrap();
    sync(".");
    nothing(&mut mount);
    assert_eq!(fs::read_dir(path("c")).unwrap().count(), 200);
    fs::remove_dir_all(path("c")).unwrap();
    assert!(!path("c").exists() && !path("a/b").exists());
}
