//! Limits the total memory of the large commands that all connections are receiving.
//!
//! A command that fits into one read needs no reservation. For a larger one, reading continues only
//! when memory for the whole command is reserved. If many arrive at once, some therefore complete
//! quickly while backpressure holds the others in their clients. The reservation is released when
//! the command is done.

use crate::net::read_buffer::READ_BYTES;
use courant::memory;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, TryAcquireError};

/// All that large commands may take where there is much memory.
const BYTES_MAX: u64 = 256 << 20;
/// A permit stands for so many bytes.
const PERMIT_BYTES: usize = 1024;

/// Room for large commands; a cheap handle.
#[derive(Debug, Clone)]
pub(crate) struct LargeCommands {
    permits: Arc<Semaphore>,
    permits_max: u32,
}

impl Default for LargeCommands {
    fn default() -> Self {
        Self::new(memory::default_or_part(BYTES_MAX, 8))
    }
}

impl LargeCommands {
    fn new(bytes_max: u64) -> Self {
        let permits_max = u32::try_from(bytes_max / PERMIT_BYTES as u64).unwrap_or(u32::MAX);
        let permits = Arc::new(Semaphore::new(permits_max as usize));
        Self { permits, permits_max }
    }

    /// Waits for room for a command of so many bytes, in turn; one that is larger than all the
    /// room comes alone. `None` if it is so small that it needs none.
    pub(crate) async fn room_for(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permits = self.permits_for(bytes)?;
        self.permits.acquire_many(permits).await.ok()
    }

    /// The same for what is kept beside the connection's carried bytes.
    pub(crate) async fn own_room_for(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let permits = self.permits_for(bytes)?;
        Arc::clone(&self.permits).acquire_many_owned(permits).await.ok()
    }

    /// Like [`Self::own_room_for`], but fails instead of waiting.
    pub(crate) fn try_own_room_for(
        &self,
        bytes: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, TryAcquireError> {
        let acquire = |permits| Arc::clone(&self.permits).try_acquire_many_owned(permits);
        self.permits_for(bytes).map(acquire).transpose()
    }

    fn permits_for(&self, bytes: usize) -> Option<u32> {
        let permits = u32::try_from(bytes / PERMIT_BYTES).unwrap_or(u32::MAX);
        (bytes > READ_BYTES).then(|| permits.min(self.permits_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    #[test]
    fn large_commands_wait_for_each_other_and_small_ones_do_not() {
        let commands = LargeCommands::new(1 << 20);
        let room = |bytes| match pin!(commands.room_for(bytes))
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(room) => Some(room),
            Poll::Pending => None,
        };
        let first = room(600 << 10).expect("there is capacity");
        assert!(room(600 << 10).is_none());
        assert!(room(READ_BYTES).expect("it needs no reservation").is_none());
        let second = room(300 << 10).expect("there is capacity");
        drop((first, second));
        assert!(room(1 << 30).expect("it is admitted alone").is_some());
    }
}
