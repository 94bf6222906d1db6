//! The environment of a measurement: the machine, its timers and a directory's file system.
//!
//! Only Linux has `/proc`, so the figures that come from it are zero or absent elsewhere.

use std::path::Path;

use crate::report::Machine;

/// This machine, with its load average of now in both places.
#[must_use]
pub fn look() -> Machine {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let (processors, memory) = (read("/proc/cpuinfo"), read("/proc/meminfo"));
    let value = |text: &str, key: &str| {
        let line = text.lines().find(|line| line.starts_with(key))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    };
    let kib = value(&memory, "MemTotal").and_then(|line| line.split(' ').next()?.parse().ok());
    let system = rustix::system::uname();
    let average = load_average();
    Machine {
        processor: value(&processors, "model name")
            .unwrap_or_else(|| format!("{} CPU", system.machine().to_string_lossy())),
        cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        memory_bytes: kib.unwrap_or(0_u64) << 10,
        system: format!(
            "{} {}",
            system.sysname().to_string_lossy(),
            system.release().to_string_lossy()
        ),
        load_average: [average, average],
    }
}

/// Makes this thread's sleeps end on time. By default, Linux extends each by up to 50 µs.
pub(crate) fn use_precise_timers() {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
}

/// The load average of the last minute.
#[must_use]
pub fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or_default()
}

/// The kind of file system that a folder is on: `ext4`.
#[must_use]
pub fn file_system(folder: &Path) -> Option<String> {
    let folder = folder.canonicalize().ok()?;
    let mounts = std::fs::read_to_string("/proc/self/mounts").ok()?;
    mounted(&mounts, &folder)
}

/// The last of the longest paths that the folder is below: later mounts hide earlier ones.
fn mounted(mounts: &str, folder: &Path) -> Option<String> {
    let above = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        // Spaces are written in octal.
        let (path, kind) = (words.next()?.replace("\\040", " "), words.next()?);
        folder.starts_with(&path).then_some((path.len(), kind))
    });
    above.max_by_key(|(length, _)| *length).map(|(_, kind)| kind.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_on_the_nearest_mount() {
        let mounts =
            "/dev/vda / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/b /a\\040b xfs rw 0 0\n";
        for (folder, kind) in [("/var", "ext4"), ("/tmp/x", "tmpfs"), ("/a b/c", "xfs")] {
            assert_eq!(mounted(mounts, Path::new(folder)).as_deref(), Some(kind));
        }
    }

    #[test]
    fn this_machine_has_a_processor() {
        let machine = look();
        assert!(machine.cores > 0 && !machine.processor.is_empty(), "{machine:?}");
    }
}
