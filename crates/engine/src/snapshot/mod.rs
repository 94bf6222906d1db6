//! Snapshots of the durable state. A snapshot consists of a *root* and *pages*, which are built
//! under the shard's lock and written outside it.
//!
//! A page holds the entries of one chunk ([`page`]). A snapshot creates pages only for the chunks
//! that have new entries or newly returned messages (`pages.rs`). Everything else, including which
//! entries are alive, is in the root (`root.rs`). The cost is O(queues + chunks + changes).
//!
//! After [`Engine::snapshot`], the broker writes the pages and then the root. Once both are
//! committed, it calls [`Engine::snapshot_done`]. Only then do chunks learn their page numbers and
//! become evictable. An unfinished snapshot has no effect, and its page numbers are void.

mod chunks;
mod decode;
mod more;
mod pages;
mod root;

pub use crate::queue::page;
use crate::state::snapshots::Snapshots;

use crate::engine::Engine;
use crate::queue::Need;
use crate::queue::chunk::residency::PagingMode;
use crate::queue::page::Page;
use crate::state::task::Worker;
use pages::Paging;
use thiserror::Error;

/// The advice for data in a format that commit 2a4f856 can read but this version cannot.
pub const OUTDATED: &str = "its format is no longer supported. To convert it, run Courant built \
                            from commit 2a4f856 on the data directory until it logs a snapshot, \
                            then start this version";

/// The storage format that has root version 6.
pub const EXTENDED_SNAPSHOT_FORMAT: u32 = 15;

/// The encoded durable state at one moment.
#[derive(Debug)]
pub struct Snapshot {
    /// The pages, which must be written before the root.
    pub pages: Vec<Page>,
    /// The root, which is the input of [`Engine::restore`].
    pub root: Vec<u8>,
}

impl Snapshot {
    /// Returns true if it needs [`EXTENDED_SNAPSHOT_FORMAT`].
    pub fn is_extended(&self) -> bool {
        is_extended(&self.root)
    }
}

fn is_extended(root: &[u8]) -> bool {
    root.starts_with(&root::EXTENDED.to_le_bytes())
}

/// The reason why a snapshot's root could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("cannot decode the snapshot root at byte {at}: {what}")]
pub struct RestoreError {
    /// The offset in the root.
    pub at: usize,
    /// A description of the problem.
    pub what: &'static str,
}

impl Engine {
    /// Takes a snapshot of the durable state, and abandons any unfinished one. New pages are
    /// numbered from `next_page`.
    pub fn snapshot(&mut self, next_page: &mut u64) -> Snapshot {
        let mut root =
            Vec::with_capacity(self.snapshots.root_bytes + self.snapshots.root_bytes / 8);
        let mut paging = Paging::new(next_page, self.snapshots.mode);
        let ids: Vec<_> = self.queues.durable().iter().map(|queue| queue.id).collect();
        for id in ids {
            self.queues.all.get_mut(&id).into_iter().for_each(|queue| paging.assign(queue));
        }
        self.queues.shared.clean();
        root::encode((&self.durable, &self.queues), &mut paging, &mut root);
        self.snapshots.root_bytes = root.len();
        self.snapshots.unfinished = paging.all;
        self.snapshots.fresh = paging.fresh;
        self.snapshots.fresh_keys = paging.fresh_keys;
        Snapshot { pages: paging.new, root }
    }

    /// Lets all later snapshots use [`EXTENDED_SNAPSHOT_FORMAT`]. Without it, the past of returned
    /// messages and the entries of short chunks stay in memory.
    pub fn extend_snapshots(&mut self) {
        self.raise_paging_mode(PagingMode::Extended);
    }

    pub(crate) fn raise_paging_mode(&mut self, mode: PagingMode) {
        if mode > self.snapshots.mode {
            self.snapshots.mode = mode;
            self.queues.edit_all(|queue| queue.needs(Need::Memory));
        }
    }

    /// Returns true after [`Self::extend_snapshots`], or if the restored snapshot was extended.
    pub fn has_extended_snapshots(&self) -> bool {
        self.snapshots.mode.is_extended()
    }

    /// Reports whether the last snapshot's pages and root were committed. If not, the next snapshot
    /// creates the same pages again with new numbers.
    pub fn snapshot_done(&mut self, is_committed: bool) {
        let fresh = std::mem::take(&mut self.snapshots.fresh);
        let fresh_keys = std::mem::take(&mut self.snapshots.fresh_keys);
        let unfinished = std::mem::take(&mut self.snapshots.unfinished);
        for (id, number) in fresh {
            self.queues.edit(id, |queue| {
                queue.finish_page(number, is_committed);
                queue.needs(Need::Memory);
            });
        }
        if is_committed {
            self.snapshots.finished = unfinished;
            self.durable.used_keys.note_pages(&fresh_keys);
        }
    }

    /// Reports the number of every page that the last finished snapshot, or the one in progress,
    /// refers to.
    pub fn pages(&self, see: &mut dyn FnMut(u64)) {
        self.pages_with_sizes(&mut |page, _| see(page));
    }

    /// Like [`Self::pages`], with about the size of each page.
    pub fn pages_with_sizes(&self, see: &mut dyn FnMut(u64, u32)) {
        let Snapshots { finished, unfinished, .. } = &self.snapshots;
        finished.iter().chain(unfinished).for_each(|(page, bytes)| see(*page, *bytes));
    }

    /// Restores an engine from a snapshot. Chunks are loaded on demand: before replaying a record,
    /// call [`Self::pages_for`] to find the ones it needs.
    pub fn restore(root: &[u8]) -> Result<Self, RestoreError> {
        let mut engine = Self::default();
        let snapshots = &mut engine.snapshots;
        snapshots.root_bytes = root.len();
        snapshots.mode = if is_extended(root) { PagingMode::Extended } else { PagingMode::Basic };
        let (durable, queues) = decode::decode(root, &mut snapshots.finished)
            .map_err(|bad| RestoreError { at: bad.at, what: bad.what })?;
        engine.volatile.routes.raise_all();
        engine.volatile.leases.begin_term(durable.term);
        let workers = durable.workers.iter().map(|(id, task)| (*id, Worker::new(*task)));
        engine.volatile.workers.extend(workers);
        engine.durable = durable;
        for mut queue in queues {
            let places = queue.stored.chunks.places.iter_mut();
            for place in places.filter(|place| place.chunk.origin.is_some()) {
                engine.queues.shared.share(&mut place.chunk);
                engine.queues.lists.forks.insert(queue.id);
            }
            queue.note_chunks();
            queue.look_at_retained();
            // The queue may be over its limit, if the record that shortened it was lost.
            queue.needs |= Need::Room as u8 | Need::Memory as u8;
            engine.add_queue(queue);
        }
        Ok(engine)
    }
}
