//! Reads the boot ID and the memory figures from `/proc` and the cgroup file system.

use super::ResourceLimit;
use std::path::Path;

use courant_storage::platform::{STACK_BYTES, thread_count};
use rustix::time::ClockId;

/// The mount point of the cgroup file system.
const GROUPS: &str = "/sys/fs/cgroup";

/// The stack of every other thread.
const DEFAULT_STACK_BYTES: u64 = 2 << 20;

pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;

pub(crate) fn boot_id() -> Option<u128> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()
}

pub(crate) fn available_bytes() -> u64 {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let limits = ["Max data size", "Max address space"].map(|name| number(&limits, name));
    let bytes = machine_bytes().min(group_bytes(&groups, Path::new(GROUPS)));
    limits.into_iter().flatten().fold(bytes, u64::min)
}

pub(crate) fn resident_bytes() -> Option<u64> {
    kib(&std::fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

pub(crate) fn resource_limit() -> Option<ResourceLimit> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    limited(&limits, &std::fs::read_to_string("/proc/self/status").ok()?, thread_count() as u64)
}

/// `ulimit -d` counts writable mappings, including whole stacks, but not the program's code.
/// `ulimit -v` also counts all other mappings, which the heap therefore cannot use. Of the heap,
/// only the pages in use count here, because the allocator reuses the rest of its mappings.
fn limited(limits: &str, status: &str, small_threads: u64) -> Option<ResourceLimit> {
    let others = kib(status, "VmSize:")?.saturating_sub(kib(status, "VmData:")?);
    let address_space = number(limits, "Max address space").map(|it| it.saturating_sub(others));
    let limit = number(limits, "Max data size").into_iter().chain(address_space).min()?;
    let heap = kib(status, "RssAnon:")? + kib(status, "VmSwap:").unwrap_or(0);
    let other_threads = number(status, "Threads:")?.saturating_sub(small_threads);
    let stacks = small_threads * STACK_BYTES as u64 + other_threads * DEFAULT_STACK_BYTES;
    Some(ResourceLimit {
        used: heap + stacks,
        limit,
        mapped_files: kib(status, "RssFile:").unwrap_or(0),
    })
}

fn machine_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").ok();
    text.and_then(|text| kib(&text, "MemTotal:")).unwrap_or(u64::MAX)
}

/// Parses the KiB value that follows `word` at the start of a line, and returns it in bytes.
fn kib(text: &str, word: &str) -> Option<u64> {
    number(text, word)?.checked_mul(1 << 10)
}

fn number(text: &str, word: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(word))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the lowest memory limit of this process's cgroups and their ancestors. `groups` is the
/// content of `/proc/self/cgroup`.
fn group_bytes(groups: &str, root: &Path) -> u64 {
    let bounds = groups.lines().flat_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next().unwrap_or(""), parts.next().unwrap_or(""));
        let (roots, files): (&[&str], &[&str]) = match controllers {
            // cgroup v2, which is mounted at `unified` if v1 is also present.
            "" => (&["", "unified"], &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|controller| controller == "memory") => {
                (&["memory"], &["memory.limit_in_bytes"])
            }
            _ => (&[], &[]),
        };
        let path = Path::new(path.trim_start_matches('/'));
        let folders = roots.iter().flat_map(move |top| {
            // In a container, the path may be the host's. The root's limit applies then.
            path.ancestors().map(move |group| root.join(top).join(group))
        });
        folders.flat_map(|folder| files.iter().filter_map(move |file| bound(&folder.join(file))))
    });
    bounds.min().unwrap_or(u64::MAX)
}

/// Reads a limit from a file. Returns `None` for `max`.
fn bound(file: &Path) -> Option<u64> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_behind_their_words() {
        let text = "VmPeak:\t    1234 kB\nVmRSS:\t     567 kB\nRssAnon:\t 5 kB\n";
        assert_eq!(kib(text, "VmRSS:"), Some(567 << 10));
        assert_eq!(kib(text, "VmSwap:"), None);
    }

    #[test]
    fn each_limit_is_compared_with_what_it_counts() {
        let status = "VmSize:\t1048576 kB\nVmData:\t262144 kB\nRssAnon:\t10240 kB\n\
            RssFile:\t40960 kB\nThreads:\t15\n";
        let with = |data: &str, address_space: &str| {
            let limits = format!("Max data size {data} bytes\nMax address space {address_space}\n");
            limited(&limits, status, 8)
                .map(|it| (it.used >> 20, it.limit >> 20, it.mapped_files >> 20))
        };
        assert_eq!(with("unlimited", "unlimited"), None);
        assert_eq!(with("536870912", "unlimited"), Some((28, 512, 40)));
        assert_eq!(with("536870912", "1073741824"), Some((28, 256, 40)));
    }

    /// Below a root of its own, files with what is in them.
    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a temporary directory");
        for (file, content) in files {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().expect("a folder")).expect("it is made");
            std::fs::write(file, content).expect("it is written");
        }
        root
    }

    #[test]
    fn the_least_bound_up_to_the_root_counts_in_version_2() {
        let root = tree(&[
            ("a/b/c/memory.max", "max\n"),
            ("a/b/memory.max", "300\n"),
            ("a/b/memory.high", "max\n"),
            ("a/memory.max", "500\n"),
            ("other/memory.max", "1\n"),
        ]);
        assert_eq!(group_bytes("0::/a/b/c\n", root.path()), 300);
        assert_eq!(group_bytes("0::/a\n", root.path()), 500);
        assert_eq!(group_bytes("0::/\n", root.path()), u64::MAX);
        std::fs::write(root.path().join("a/memory.high"), "200\n").expect("it is written");
        assert_eq!(group_bytes("0::/a/b/c\n", root.path()), 200);
    }

    #[test]
    fn the_least_bound_up_to_the_root_counts_in_version_1() {
        let root = tree(&[
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/a/memory.limit_in_bytes", "300\n"),
            ("memory/a/b/memory.limit_in_bytes", "500\n"),
            ("memory/tasks/memory.limit_in_bytes", "1\n"),
            ("unified/a/memory.max", "200\n"),
        ]);
        let groups = "5:pids:/tasks\n4:memory:/a/b\n0::/\n";
        assert_eq!(group_bytes(groups, root.path()), 300);
        assert_eq!(group_bytes("4:cpu,memory:/a\n0::/a\n", root.path()), 200);
    }

    /// Its path is that of the outside, what it sees is its own group.
    #[test]
    fn a_container_finds_its_bound_at_the_root() {
        for (file, groups) in [
            ("memory.max", "0::/system.slice/docker-1.scope\n"),
            ("memory/memory.limit_in_bytes", "4:memory:/docker/1\n"),
        ] {
            assert_eq!(group_bytes(groups, tree(&[(file, "268435456\n")]).path()), 256 << 20);
        }
    }
}
