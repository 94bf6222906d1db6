//! The system calls that differ between operating systems.

use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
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

/// Returns the number of bytes in a pipe, given its write end. Fails with `EPIPE` if the reader has
/// closed the pipe, unless it is known to have read everything.
pub(crate) fn unread_bytes(pipe: impl AsFd) -> rustix::io::Result<u64> {
    if cfg!(target_os = "macos") {
        return unread_bytes_on_macos(pipe);
    }
    // This is checked first, because a reader can empty the pipe just before it exits.
    let was_closed = is_closed(&pipe)?;
    let bytes = rustix::io::ioctl_fionread(pipe)?;
    if was_closed && bytes > 0 { Err(Errno::PIPE) } else { Ok(bytes) }
}

/// On macOS, `FIONREAD` counts only the bytes that this end can read. The buffer disappears with
/// the reader, so its size counts only if the reader is still there afterward.
fn unread_bytes_on_macos(pipe: impl AsFd) -> rustix::io::Result<u64> {
    let bytes = rustix::fs::fstat(&pipe)?.st_size.cast_unsigned();
    if is_closed(&pipe)? { Err(Errno::PIPE) } else { Ok(bytes) }
}

/// Returns true if the other end of the pipe is closed.
pub(crate) fn is_closed(pipe: impl AsFd) -> rustix::io::Result<bool> {
    let mut polled = [PollFd::new(&pipe, PollFlags::OUT)];
    retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())))?;
    Ok(polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    /// For a pipe without a reader, Linux also reports a size of 0 and a positive block size.
    #[test]
    fn a_closed_pipe_counts_as_unread() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        assert_eq!(unread_bytes_on_macos(&writer), Ok(0));
        writer.write_all(b"job").unwrap();
        assert_eq!(unread_bytes(&writer), Ok(3));
        drop(reader);
        // A process that another test is starting can hold the reader for a moment.
        let deadline = Timespec { tv_sec: 30, tv_nsec: 0 };
        poll(&mut [PollFd::new(&writer, PollFlags::ERR)], Some(&deadline)).unwrap();
        assert_eq!(unread_bytes(&writer), Err(Errno::PIPE));
        assert_eq!(unread_bytes_on_macos(&writer), Err(Errno::PIPE));
    }
}
