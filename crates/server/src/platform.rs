//! The system calls that differ between operating systems.

use std::os::fd::AsFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS reports no hard limit on open files, but guarantees only `OPEN_MAX` of them.
const FILES_MAX: u64 = if cfg!(target_os = "macos") { 10_240 } else { u64::MAX };

/// Raises the limit on open files toward `wanted`, and returns the new limit.
pub(crate) fn raise_file_limit(wanted: u64) -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = wanted.min(maximum.unwrap_or(FILES_MAX));
    if current.is_some_and(|current| current < wanted) {
        // If this fails, the limit stays as it is.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the number of bytes in a pipe, given its write end.
pub(crate) fn unread_bytes(pipe: impl AsFd) -> rustix::io::Result<u64> {
    if cfg!(target_os = "macos") {
        // There, `FIONREAD` counts only the bytes that this end can read.
        let stat = rustix::fs::fstat(pipe)?;
        // The buffer disappears with the reader, whether or not it was read.
        let has_buffer = stat.st_blksize > 0;
        return has_buffer.then_some(stat.st_size.cast_unsigned()).ok_or(rustix::io::Errno::PIPE);
    }
    rustix::io::ioctl_fionread(pipe)
}

/// Turns off transparent huge pages, which only Linux has.
pub(crate) fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}
