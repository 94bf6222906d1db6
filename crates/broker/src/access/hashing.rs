//! Limits the number of slow password hashes that run at a time, and shares the turns fairly.
//!
//! A login waits in three lines: that of its address, that of its protocol, and that of all logins.
//! Each passes on only as many logins as can run, so the next one serves its sources in turn.

use super::{ListenerKind, Source};
use crate::platform::tasks;
use courant_engine::Refusal;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The longest wait for a turn. It is shorter than the default handshake timeout, so that the
/// client gets an error.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// The number of lines that the addresses of one protocol share.
const ADDRESS_LINES: u8 = 64;

pub(super) struct Hashing {
    all: Arc<Semaphore>,
    /// The line of each protocol, and those of its addresses.
    protocols: [(Semaphore, Vec<Semaphore>); 4],
    keys: RandomState,
}

impl Default for Hashing {
    fn default() -> Self {
        // An argon2 hash takes a core and 19 MiB.
        let turns = (std::thread::available_parallelism().map_or(0, NonZero::get) / 2).max(2);
        let line = || Semaphore::new(turns);
        let protocols = [(); 4].map(|()| (line(), (0..ADDRESS_LINES).map(|_| line()).collect()));
        Self { all: Arc::new(line()), protocols, keys: RandomState::new() }
    }
}

impl Hashing {
    /// Waits for a turn, and runs `hash` on another thread unless `decided` has the result by then.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        (listener, source): (ListenerKind, Source),
        decided: impl FnOnce() -> Option<Result<T, Refusal>>,
        hash: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let (protocol, addresses) = &self.protocols[listener as usize];
        let address = self.keys.hash_one(source).to_le_bytes()[0] % ADDRESS_LINES;
        let turn = async {
            let _ahead =
                (addresses[usize::from(address)].acquire().await, protocol.acquire().await);
            Arc::clone(&self.all).acquire_owned().await
        };
        let turn = tokio::time::timeout(WAIT_MAX, turn).await;
        let turn = turn.map_err(|_| Refusal::LoginUnavailable)?;
        if let Some(result) = decided() {
            return result;
        }
        // The turn ends with the hash, even if the client leaves first.
        Ok(tasks::blocking(move || (hash(), turn).0).await)
    }
}
