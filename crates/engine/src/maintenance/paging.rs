//! Evicts the entries of chunks from memory and loads them again when they are needed.
//!
//! Dispatch requests pages one chunk ahead ([`Effects::wanted`]). An acknowledgment never needs a
//! page, because a chunk stays in memory while one of its messages is leased and until the record
//! of the outcome is applied. Replay has no cursor yet, so it calls [`Engine::pages_for`] first.

use crate::conditions::Conditions;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::limits::CHUNK_ENTRIES;
use crate::name::{Name, QueueId};
use crate::queue::Need;
use crate::queue::chunk::{Columns, Entries, Row};
use crate::queue::chunks::Place;
use crate::queue::page::{self, Cold, PageError};
use crate::queue::stored::Stored;
use crate::record::Record;
use crate::state::queues::Queues;
use std::sync::Arc;

/// Bytes that the entries of a whole chunk take.
const CHUNK_BYTES: u64 = CHUNK_ENTRIES as u64 * 8;

/// A chunk that was built again without its page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebuilt {
    /// The queue.
    pub queue: Name,
    /// Living messages that the chunk had.
    pub alive_before: u32,
    /// Messages that are taken to be alive now.
    pub alive: u32,
    /// Whether it is known that these are the same.
    pub is_known: bool,
}

impl Engine {
    /// Takes in a page that was wanted. Its queue is handed over from again. A page that nobody
    /// needs any more is passed over.
    pub fn install_page(
        &mut self,
        page: u64,
        bytes: &[u8],
        effects: &mut Effects,
    ) -> Result<(), PageError> {
        let Some((id, base)) = page::owner(bytes) else {
            return Err(PageError::Length { count: 0, found: bytes.len() as u64 });
        };
        self.install_in(id, (page, base), bytes, effects)?;
        for fork in self.queues.lists.forks.clone() {
            self.install_in(fork, (page, base), bytes, effects)?;
        }
        self.queues.load_due(effects);
        Ok(())
    }

    /// Takes in a page for one queue, if it needs that.
    fn install_in(
        &mut self,
        id: QueueId,
        (page, base): (u64, u64),
        bytes: &[u8],
        effects: &mut Effects,
    ) -> Result<(), PageError> {
        let Some(queue) = self.queues.all.get_mut(&id) else { return Ok(()) };
        let Some(place) = queue.stored.chunks.find(base) else { return Ok(()) };
        if !place.chunk.is_cold() || place.chunk.page != page {
            return Ok(());
        }
        let columns: Columns = Cold::new(id, base, &place.chunk).columns(bytes)?;
        place.chunk.entries = Entries::Whole(Arc::new(columns));
        place.chunk.thin();
        self.came_into_memory((id, base), page, effects);
        Ok(())
    }

    /// Looks at what a chunk has that came into memory.
    fn came_into_memory(&mut self, (id, base): (QueueId, u64), page: u64, effects: &mut Effects) {
        self.park_known(id, base, effects);
        self.queues.edit(id, |queue| {
            queue.note_chunk(base);
            queue.stop_asking(page);
            queue.needs(Need::Memory);
        });
    }

    /// What the chunk whose page has that number expects of it; `None` if nobody needs it.
    pub fn cold(&self, page: u64) -> Option<Cold> {
        self.cold_in(page).map(|(_, cold)| cold)
    }

    fn cold_in(&self, page: u64) -> Option<(QueueId, Cold)> {
        self.queues.all.values().find_map(|queue| {
            let is_it = |place: &&Place| place.chunk.is_cold() && place.chunk.page == page;
            let place = queue.stored.chunks.places.iter().find(is_it)?;
            Some((queue.id, Cold::new(queue.id, place.base, &place.chunk)))
        })
    }

    /// Takes in what the log has instead of a page that cannot be read: number, size and conditions
    /// of every message that went to the queue and has a number of the chunk, rising. If these are
    /// as many as the chunk had, it is known who is alive; otherwise all of them are taken to be,
    /// so that some may be handed over again. The next snapshot writes a new page.
    pub fn rebuild_page(
        &mut self,
        page: u64,
        found: &[(u64, u32, Conditions)],
        effects: &mut Effects,
    ) -> Option<Rebuilt> {
        let mut rebuilt = None;
        // A queue and its forks may share it.
        while let Some((id, cold)) = self.cold_in(page) {
            let one = self.rebuild_in(id, (page, &cold), found, effects)?;
            rebuilt.get_or_insert(one);
        }
        rebuilt
    }

    fn rebuild_in(
        &mut self,
        id: QueueId,
        (page, cold): (u64, &Cold),
        found: &[(u64, u32, Conditions)],
        effects: &mut Effects,
    ) -> Option<Rebuilt> {
        let (base, last) = (cold.first(), cold.last());
        let queue = self.queues.all.get_mut(&id)?;
        let chunk = &queue.stored.chunks.find(base)?.chunk;
        let (alive_before, mut bits, len) = (chunk.alive, chunk.bits, chunk.len as usize);
        let kept = chunk.retained.clone();
        let policies = queue.policies.clone();
        let mut columns = Columns::default();
        for (seq, size, conditions) in found.iter().filter(|(seq, ..)| (base..=last).contains(seq))
        {
            let delta = u32::try_from(seq - base).unwrap_or(u32::MAX);
            if columns.rows.len() < len && columns.rows.last().is_none_or(|row| row.delta < delta) {
                let size = conditions.size_in(&policies, *size);
                columns.push(Row { delta, size }, Some(&conditions.in_queue(&policies)));
            }
        }
        let count = columns.rows.len();
        let is_known = count == len;
        if !is_known {
            bits.fill(0);
            (0..count).for_each(|index| bits[index / 64] |= 1 << (index % 64));
            // They may have been handed over before.
            self.durable.suspect_below = self.durable.suspect_below.max(last + 1);
        }
        queue.stored.chunks.renew(base, columns, &bits, kept.filter(|_| is_known));
        let name = queue.name.clone();
        self.queues.lists.loads.missed(page);
        self.came_into_memory((id, base), page, effects);
        let alive = bits.iter().map(|word| word.count_ones()).sum();
        Some(Rebuilt { queue: name, alive_before, alive, is_known })
    }

    /// A page that was wanted could not be had: it will be asked for again by the next step that
    /// needs it.
    pub fn page_missed(&mut self, page: u64) {
        self.queues.lists.loads.missed(page);
        self.queues.edit_all(|queue| queue.stop_asking(page));
    }

    /// Pages that have to be installed before a record is replayed. Live records need none.
    pub fn pages_for(&self, record: &Record<'_>) -> Vec<u64> {
        let mut pages = Vec::new();
        // A deleted queue has no pages, like an empty one.
        let empty = Stored::default();
        let stored = |id| self.queues.get(id).map_or(&empty, |queue| &queue.stored);
        match *record {
            Record::Settled { queue, ranges, .. } => {
                let stored = stored(queue);
                for range in ranges {
                    stored.pages_cut(*range, &mut pages);
                }
            }
            Record::Acked { each } => {
                for (queue, seq) in each.iter() {
                    stored(queue).pages_cut((seq, seq), &mut pages);
                }
            }
            Record::Returned { queue, messages, .. } => {
                let stored = stored(queue);
                for back in messages {
                    stored.page_with(back.seq, &mut pages);
                }
            }
            Record::Published { origin: Some(origin), .. } => {
                stored(origin.queue).page_with(origin.seq, &mut pages);
            }
            Record::Rewound { queue, first, below } => {
                stored(queue).pages_cut((first, below.saturating_sub(1)), &mut pages);
            }
            Record::Forked { from, first, .. } => stored(from).page_with(first, &mut pages),
            _ => {}
        }
        pages
    }

    /// Lets entries leave memory until those of whole chunks take no more than that, farthest from
    /// the next message first. Says how many bytes they take now.
    pub fn evict(&mut self, entries_bytes_max: u64) -> u64 {
        let Queues { all, lists } = &mut self.queues;
        let mut bytes = 0;
        let mut far = Vec::new();
        lists.large.retain(|id| {
            let Some(queue) = all.get(id) else { return false };
            let chunks = &queue.stored.chunks;
            let near = chunks.slot(queue.near()) + 1;
            let mut has_whole = false;
            for (slot, place) in chunks.places.iter().enumerate() {
                if !matches!(place.chunk.entries, Entries::Whole(_)) {
                    continue;
                }
                has_whole = true;
                bytes += CHUNK_BYTES;
                // With priorities, or after a rewind, messages come back beyond the cursor too.
                if slot > near
                    && place.chunk.is_evictable()
                    && !queue.has_unrecorded_past(place.base, place.last())
                {
                    far.push((slot - near, *id, place.base));
                }
            }
            has_whole
        });
        far.sort_unstable();
        while bytes > entries_bytes_max
            && let Some((_, id, base)) = far.pop()
        {
            if let Some(queue) = all.get_mut(&id)
                && let Some(place) = queue.stored.chunks.find(base)
                && place.chunk.cool()
            {
                bytes -= CHUNK_BYTES;
            }
        }
        bytes
    }
}
