//! A blocking connection for workloads, used by one thread at a time.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::clock;

/// Bytes to a broker and back, plain or sealed.
pub trait Socket: Read + Write + Send {
    /// What they go through: to wait for it beside others, and to end it from another thread.
    fn tcp(&self) -> &TcpStream;
}

impl Socket for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

/// What a read came to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Got {
    Bytes(usize),
    /// There is nothing now.
    Nothing,
    /// Nothing more will come.
    End,
}

/// Reads once. That a peer ended without a farewell is an end too.
pub(crate) fn read(socket: &mut dyn Socket, buffer: &mut [u8]) -> Result<Got> {
    loop {
        return match socket.read(buffer) {
            Ok(0) => Ok(Got::End),
            Ok(count) => Ok(Got::Bytes(count)),
            Err(error) => match error.kind() {
                ErrorKind::Interrupted => continue,
                ErrorKind::WouldBlock => Ok(Got::Nothing),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => Ok(Got::End),
                _ => Err(error.into()),
            },
        };
    }
}

/// Waits until there is something to read, at most until then. Returns true if there is.
pub(crate) fn is_readable_by(tcp: &TcpStream, until: Instant) -> Result<bool> {
    let left = until.saturating_duration_since(clock::now()).min(Duration::from_secs(1));
    let timeout = Timespec::try_from(left)?;
    let mut polled = [PollFd::new(tcp, PollFlags::IN)];
    match poll(&mut polled, Some(&timeout)) {
        Ok(count) => Ok(count > 0),
        Err(rustix::io::Errno::INTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
