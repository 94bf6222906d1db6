//! Snapshots of the durable state. A snapshot consists of a *root* and *pages*, which are built
//! under the shard's lock and written outside it.
//!
//! A page holds the entries of one chunk ([`page`]), which are immutable once the chunk is whole. A
//! snapshot therefore creates pages only for chunks that grew since their last page, and shares the
//! entries of whole chunks instead of copying them. Everything else, including which entries are
//! alive, is in the root (`root.rs`). The cost is O(queues + chunks), not O(messages).
//!
//! After [`Engine::snapshot`], the broker writes the pages and then the root. Once both are
//! committed, it calls [`Engine::snapshot_done`]. Only then do chunks learn their page numbers and
//! become evictable. An unfinished snapshot has no effect, and its page numbers are void.

mod decode;
mod more;
mod root;

pub use crate::queue::page;
use crate::state::snapshots::{Fresh, Snapshots};

use crate::engine::Engine;
use crate::queue::Need;
use crate::queue::page::Page;
use crate::state::task::Worker;
use root::Paging;
use thiserror::Error;

/// What to do with something that commit 2a4f856 still read and this version does not.
pub const OUTDATED: &str = "an old version wrote it. Let Courant of commit 2a4f856 open the folder \
                            and run until it logs a snapshot; then this version reads it";

/// The ledger as it was, in writing.
#[derive(Debug)]
pub struct Snapshot {
    /// What is to be written before the root.
    pub pages: Vec<Page>,
    /// The root: [`Engine::restore`] takes it back.
    pub root: Vec<u8>,
}

/// Bytes are not the root of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the root of a snapshot is not understood at byte {at}: {what}")]
pub struct RestoreError {
    /// Where.
    pub at: usize,
    /// What is wrong there.
    pub what: &'static str,
}

impl Engine {
    /// A snapshot of the ledger as it is now. New pages get numbers from `next_page` on. One that
    /// was not finished before is given up.
    pub fn snapshot(&mut self, next_page: &mut u64) -> Snapshot {
        let mut root =
            Vec::with_capacity(self.snapshots.root_bytes + self.snapshots.root_bytes / 8);
        let all = Vec::with_capacity(self.snapshots.finished.len());
        let (new, fresh, fresh_keys) = (Vec::new(), Vec::new(), Vec::new());
        let mut paging = Paging { next_page, new, fresh, fresh_keys, all };
        root::encode((&self.durable, &self.queues), &mut paging, &mut root);
        self.snapshots.root_bytes = root.len();
        self.snapshots.unfinished = paging.all;
        self.snapshots.fresh = paging.fresh;
        self.snapshots.fresh_keys = paging.fresh_keys;
        Snapshot { pages: paging.new, root }
    }

    /// Says of the last snapshot whether its pages and root are committed. If not, the next one
    /// makes the same pages again, under other numbers.
    pub fn snapshot_done(&mut self, is_committed: bool) {
        let fresh = std::mem::take(&mut self.snapshots.fresh);
        let fresh_keys = std::mem::take(&mut self.snapshots.fresh_keys);
        let unfinished = std::mem::take(&mut self.snapshots.unfinished);
        if !is_committed {
            return;
        }
        self.snapshots.finished = unfinished;
        for Fresh { queue, base, page, len } in fresh {
            if let Some(queue) = self.queues.all.get_mut(&queue)
                && let Some(place) = queue.stored.chunks.find(base)
            {
                place.chunk.page = page;
                place.chunk.page_len = len;
                place.chunk.lender = None;
            }
        }
        self.durable.used_keys.note_pages(&fresh_keys);
    }

    /// Shows the number of every page that the last finished snapshot refers to, and the one that
    /// is being written.
    pub fn pages(&self, see: &mut dyn FnMut(u64)) {
        let Snapshots { finished, unfinished, .. } = &self.snapshots;
        finished.iter().chain(unfinished).for_each(|page| see(*page));
    }

    /// The engine as a snapshot describes it. Chunks stay out of memory until they are needed:
    /// before a record is replayed, [`Self::pages_for`] says which are.
    pub fn restore(root: &[u8]) -> Result<Self, RestoreError> {
        let mut engine = Self::default();
        let snapshots = &mut engine.snapshots;
        snapshots.root_bytes = root.len();
        let (durable, queues) = decode::decode(root, &mut snapshots.finished)
            .map_err(|bad| RestoreError { at: bad.at, what: bad.what })?;
        engine.volatile.routes.raise_all();
        engine.volatile.leases.begin_term(durable.term);
        let workers = durable.workers.iter().map(|(id, task)| (*id, Worker::new(*task)));
        engine.volatile.workers.extend(workers);
        engine.durable = durable;
        for mut queue in queues {
            if queue.stored.chunks.places.iter().any(|place| place.chunk.lender.is_some()) {
                engine.queues.lists.forks.insert(queue.id);
            }
            queue.note_chunks();
            queue.look_at_retained();
            // What made it too long may be in here, and what made it shorter lost.
            queue.needs |= Need::Room as u8 | Need::Memory as u8;
            engine.add_queue(queue);
        }
        Ok(engine)
    }
}
