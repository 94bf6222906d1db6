//! Loads the pages of chunks whose entries are needed.
//!
//! A step that needs a page puts it into [`Effects::wanted`], and continues when it is installed.
//! The records of this engine never need a page, because their messages stay in memory until they
//! are applied. Replay has to call [`Engine::pages_for`] first.

use crate::effect::Effects;
use crate::engine::Engine;
use crate::name::QueueId;
use crate::queue::Queue;
use crate::queue::chunks::Place;
use crate::queue::page::{self, Cold, PageError};
use crate::record::{Record, SeqRange};
use std::sync::atomic::Ordering;

impl Place {
    fn needs_page(&self, page: u64) -> bool {
        self.chunk.is_cold() && self.chunk.page.number == page
    }
}

impl Engine {
    /// Installs a page for the queues that have requested it, which then continue their work. A
    /// page that no queue needs any more is ignored.
    pub fn install_page(
        &mut self,
        page: u64,
        bytes: &[u8],
        effects: &mut Effects,
    ) -> Result<(), PageError> {
        let Some((owner, base)) = page::owner(bytes) else {
            return Err(PageError::Length { count: 0, found: bytes.len() as u64 });
        };
        let place_in = |id: QueueId| {
            let place = self.queues.get(id)?.stored.chunks.find(base)?;
            let is_wanted = place.is_wanted.load(Ordering::Relaxed);
            place.needs_page(page).then_some((id, place.number, is_wanted))
        };
        let forks = self.queues.lists.forks.iter().copied().filter(|id| *id != owner);
        let mut users: Vec<_> = [owner].into_iter().chain(forks).filter_map(place_in).collect();
        if users.iter().any(|(.., is_wanted)| *is_wanted) {
            users.retain(|(.., is_wanted)| *is_wanted);
        } else {
            users.truncate(1);
        }
        for (id, number, _) in users {
            let Some(queue) = self.queues.all.get_mut(&id) else { continue };
            let installed = queue.stored.chunks.edit(number, |chunk| {
                page::install(chunk, (chunk.origin.unwrap_or(id), base), bytes)
            });
            installed.unwrap_or(Ok(()))?;
            self.note_loaded(id, number, effects);
        }
        Ok(())
    }

    /// Continues the work that has waited for the entries of a chunk.
    pub(super) fn note_loaded(&mut self, id: QueueId, number: u64, effects: &mut Effects) {
        self.queues.loads += 1;
        let (loaded, now_ms) = (self.queues.loads, self.volatile.now_ms);
        let bytes = self.queues.edit(id, |queue| {
            queue.resume(number, now_ms, effects);
            let chunk = &mut *queue.stored.chunks.place_mut(number)?.chunk;
            chunk.loaded = loaded;
            Some(chunk.resident_bytes() as u64)
        });
        let recent = &mut self.queues.recent_loads;
        *recent = (recent.0.saturating_add(1), recent.1 + bytes.flatten().unwrap_or(0));
        self.park_known(id, number, effects);
    }

    /// Returns the number of pages that have been installed.
    pub fn loaded_pages(&self) -> u64 {
        self.queues.loads
    }

    /// Returns a copy of a chunk that needs this page, or `None` if there is none.
    pub fn cold(&self, page: u64) -> Option<Cold> {
        self.user_of(page).map(|(id, place)| Cold::new(id, place.base, &place.chunk))
    }

    pub(super) fn user_of(&self, page: u64) -> Option<(QueueId, &Place)> {
        self.queues.iter().find_map(|queue| {
            let place = queue.stored.chunks.places.iter().find(|it| it.needs_page(page))?;
            Some((queue.id, place))
        })
    }

    /// Reports that a page could not be read. The next step that needs it requests it again.
    pub fn page_missed(&mut self, page: u64) {
        self.queues.edit_all(|queue| {
            let mut places = queue.stored.chunks.places.iter();
            let number = places.find(|it| it.needs_page(page)).map(|place| place.number);
            queue.stop_waiting(number.unwrap_or(u64::MAX));
        });
    }

    /// Returns the pages that have to be installed before a record is replayed.
    pub fn pages_for(&self, record: &Record<'_>) -> Vec<u64> {
        let mut pages = Vec::new();
        let mut want = |id, range: SeqRange, in_bulk: bool| {
            let Some(Queue { stored, .. }) = self.queues.get(id) else { return };
            stored.chunks.want_range(range, in_bulk, &mut pages);
        };
        match *record {
            Record::Settled { queue, ranges, .. } => {
                for range in ranges {
                    want(queue, *range, true);
                }
            }
            Record::Acked { each } => each.iter().for_each(|(id, seq)| want(id, (seq, seq), true)),
            Record::Returned { queue, messages, .. } => {
                for back in messages {
                    want(queue, (back.seq, back.seq), false);
                }
            }
            Record::Published { origin: Some(from), .. } => {
                want(from.queue, (from.seq, from.seq), true);
            }
            Record::Rewound { queue, first, below } => {
                want(queue, (first, below.saturating_sub(1)), true);
            }
            Record::Forked { from, first, .. } => want(from, (0, first.saturating_sub(1)), true),
            _ => {}
        }
        pages
    }

    /// Returns the pages that have to be installed before the numbers of delayed messages are
    /// right. Roots before version 6 do not have those numbers.
    pub fn pages_for_counts(&self) -> Vec<u64> {
        let mut pages = Vec::new();
        for queue in self.queues.durable() {
            let places = queue.stored.chunks.places.iter();
            let unsorted = places.filter(|it| it.chunk.is_cold() && it.chunk.delay.at_ms == 0);
            unsorted.for_each(|place| place.want(&mut pages));
        }
        pages
    }
}
