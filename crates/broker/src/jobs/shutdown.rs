//! What ends a broker when nobody uses it any more.

use crate::jobs::compaction::Shutdown;
use crate::shard::reader::Reader;
use std::sync::Arc;

/// Held by whoever uses a broker. When the last one goes, its threads end and the log is closed.
pub(crate) struct Keeper {
    reader: Arc<Reader>,
    shutdown: Arc<Shutdown>,
}

impl Keeper {
    pub(crate) fn new(reader: Arc<Reader>, shutdown: Arc<Shutdown>) -> Self {
        Self { reader, shutdown }
    }

    /// Ends the threads.
    pub(crate) fn close(&self) {
        self.shutdown.close();
        self.reader.close();
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.close();
    }
}
