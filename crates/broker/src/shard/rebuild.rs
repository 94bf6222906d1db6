//! Rebuilds a corrupt page of a queue while the broker runs. `log/rebuild.rs` explains how.

use crate::log::rebuild::{Found, found, take_in};
use crate::shard::Shard;
use courant_engine::Cold;
use courant_storage::ReadError;
use std::sync::atomic::Ordering;

impl Shard {
    /// Rebuilds a chunk's page, holding the lock only for the last step. Returns all messages that
    /// may be live.
    pub(crate) fn rebuild(&self, cold: &Cold, why: &str) -> Result<Vec<Found>, ReadError> {
        let found = found(&*self.store, self.number, cold)?;
        let is_rebuilt = self.update(|state| {
            take_in(&mut state.engine, cold.page, (&found, why), &mut state.effects);
            state.engine.cold(cold.page).is_none()
        });
        if !is_rebuilt.unwrap_or(true) {
            return Err(ReadError::NotFound);
        }
        self.is_mended.store(true, Ordering::Release);
        Ok(found)
    }
}
