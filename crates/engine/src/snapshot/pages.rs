//! Decides which chunks get a new page in a snapshot, and passes the committed pages on to them.

use crate::name::QueueId;
use crate::queue::Queue;
use crate::queue::chunk::columns::Columns;
use crate::queue::chunk::history::Saved;
use crate::queue::chunk::residency::{PageHistory, PageRef, PagingMode};
use crate::queue::chunk::{Chunk, Entries};
use crate::queue::chunks::ChunkCell;
use crate::queue::page::{Cold, Contents, Page};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The pages that a root refers to.
#[derive(Debug)]
pub(crate) struct Paging<'a> {
    pub(crate) next_page: &'a mut u64,
    pub(crate) mode: PagingMode,
    pub(crate) new: Vec<Page>,
    /// The queue and the number of each chunk that gets a new page.
    pub(crate) fresh: Vec<(QueueId, u64)>,
    /// The same for deduplication keys: the place of each part, and its page.
    pub(crate) fresh_keys: Vec<(u64, u64)>,
    /// The number and the size of all pages.
    pub(crate) all: Vec<(u64, u32)>,
    /// The new pages of entries that forks share, by those entries and their earlier page.
    shared: BTreeMap<(*const Columns, Option<u64>), u64>,
}

impl<'a> Paging<'a> {
    pub(crate) fn new(next_page: &'a mut u64, mode: PagingMode) -> Self {
        let (new, fresh, fresh_keys, all, shared) = Default::default();
        Self { next_page, mode, new, fresh, fresh_keys, all, shared }
    }

    /// Adds a page and returns its number.
    pub(crate) fn add(&mut self, contents: Contents) -> u64 {
        let number = *self.next_page;
        *self.next_page += 1;
        self.new.push(Page { number, contents });
        number
    }

    /// Gives each chunk of a queue the page that the root will name, or none if it is inline.
    pub(crate) fn assign(&mut self, queue: &mut Queue) {
        let count = queue.stored.chunks.places.len();
        for (slot, place) in queue.stored.chunks.places.iter_mut().enumerate() {
            let ChunkCell::Own(chunk) = &mut place.chunk else { continue };
            chunk.next_page = None;
            chunk.states.pack();
            if chunk.is_inline(slot + 1 == count, self.mode) {
                chunk.forget_page();
            } else if chunk.page.len != chunk.len
                || self.mode.is_extended() && chunk.history.unsaved() > 0
            {
                chunk.next_page = Some(self.page_for(queue.id, place.base, chunk));
                self.fresh.push((queue.id, place.number));
            }
        }
    }

    fn page_for(&mut self, id: QueueId, base: u64, chunk: &mut Chunk) -> PageRef {
        let (columns, source) = (chunk.columns(), chunk.is_cold().then_some(chunk.page));
        let rows = source.map_or(columns.rows.len(), |page| {
            page.rows as usize + columns.rows.len() - columns.rows_before(page.len as usize)
        });
        let items = if self.mode.is_extended() { chunk.sums.returned } else { 0 };
        let mut page = PageRef {
            number: 0,
            len: chunk.len,
            rows: u32::try_from(rows).unwrap_or(0),
            items: u32::try_from(items).unwrap_or(0),
            mask: chunk.outline.mask,
            history: if items > 0 { PageHistory::Current } else { PageHistory::None },
        };
        let key = match &chunk.entries {
            Entries::Closed(columns) if items == 0 && Arc::strong_count(columns) > 1 => {
                Some((Arc::as_ptr(columns), source.map(|page| page.number)))
            }
            _ => None,
        };
        if self.mode.is_extended() {
            chunk.history.mark(Saved::No, Saved::Soon);
        }
        let known = key.and_then(|key| self.shared.get(&key).copied());
        page.number = known.unwrap_or_else(|| {
            self.add(Contents::Entries(Cold::new(id, base, chunk).into(), page))
        });
        self.shared.extend(key.map(|key| (key, page.number)));
        page
    }
}

impl Queue {
    /// Ends the snapshot for a chunk that was to get a new page.
    pub(crate) fn finish_page(&mut self, number: u64, is_committed: bool) {
        let Some(place) = self.stored.chunks.place_mut(number) else { return };
        let Some(page) = place.chunk.next_page.take() else { return };
        place.chunk.history.mark(Saved::Soon, if is_committed { Saved::Yes } else { Saved::No });
        if is_committed {
            place.chunk.page = page;
            // The page that it has requested would be ignored.
            if place.is_wanted.load(Ordering::Relaxed) {
                self.stop_waiting(number);
            }
        }
    }
}
