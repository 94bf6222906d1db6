//! The lock of a real data directory.

use courant_storage::{Disk, RealDisk};
use std::process::Command;

#[test]
fn a_starting_child_process_does_not_keep_a_released_lock() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    let children = std::thread::spawn(|| {
        for _ in 0..100 {
            Command::new("true").status().unwrap();
        }
    });
    while !children.is_finished() {
        assert!(disk.lock("lock").unwrap().is_some());
    }
    children.join().unwrap();
}
