//! Enumerates the live messages, including those of schedules, which compaction must keep. It works
//! in steps so that the shard's lock is held only briefly.

use crate::engine::Engine;
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use crate::queue::page::Cold;
use std::collections::BTreeSet;

/// An estimate of the bytes in front of a body, for queues that store only the body's size.
const HEAD_BYTES: u32 = 256;

/// How far a round through all living messages has come.
#[derive(Debug, Default)]
pub struct LiveCursor {
    /// Queues that are still to be shown; `None` before the first step.
    queues: Option<Vec<QueueId>>,
    /// Queues from this number on came after that.
    next_queue: u32,
    /// In the last of them, chunks that begin below are shown already.
    base: u64,
    /// The pages of which all messages have been shown. Forks that share them have no others.
    shown_pages: BTreeSet<u64>,
}

/// What a step of the round came to.
#[derive(Debug)]
pub enum Living {
    /// There is more to show.
    More,
    /// A chunk is not in memory: its page says which messages live, [`Cold::frames`] shows them.
    /// Then there is more.
    Cold(Box<Cold>),
    /// All was shown.
    Done,
}

impl Engine {
    /// Shows number and size of living durable messages, and of what consumers said of them, about
    /// a chunk's worth, and moves the cursor on. Every message that lives from the first step to
    /// the last is shown; one that is in several queues may be shown for each.
    pub fn living(&self, cursor: &mut LiveCursor, see: &mut dyn FnMut(u64, u32)) -> Living {
        let all = &self.queues.all;
        let since = |first| all.keys().filter(move |id| id.is_durable() && id.0 >= first).copied();
        if cursor.queues.is_none() {
            for schedule in self.durable.schedules.values() {
                see(schedule.template, schedule.size);
            }
            cursor.next_queue = self.durable.next_queue;
        }
        let queues = cursor.queues.get_or_insert_with(|| since(0).collect());
        let mut left = CHUNK_ENTRIES;
        loop {
            let Some(id) = queues.last() else {
                // One that was forked meanwhile may have what its origin has not any more.
                queues.extend(since(cursor.next_queue));
                cursor.next_queue = self.durable.next_queue;
                if queues.is_empty() {
                    return Living::Done;
                }
                continue;
            };
            let places = all.get(id).map(|queue| &queue.stored.chunks.places);
            let from = places.map(|places| places.partition_point(|p| p.base < cursor.base));
            let next = places.zip(from).and_then(|(places, from)| places.get(from));
            let Some(place) = next else {
                queues.pop();
                cursor.base = 0;
                left = left.saturating_sub(1);
                if left == 0 {
                    return Living::More;
                }
                continue;
            };
            let (chunk, page) = (&*place.chunk, place.chunk.page);
            let is_in_page = page.len == chunk.len && chunk.sums.returned == 0;
            let is_shown = is_in_page && cursor.shown_pages.contains(&page.number);
            let cost = if is_shown { 1 } else { chunk.sums.alive.count };
            let cost = usize::try_from(cost).unwrap_or(CHUNK_ENTRIES);
            if cost > left {
                return Living::More;
            }
            (cursor.base, left) = (place.base + 1, left - cost);
            if is_in_page && chunk.sums.alive.count == u64::from(page.rows) {
                cursor.shown_pages.insert(page.number);
            }
            let counts_bodies = all.get(id).is_some_and(|queue| queue.policies.counts_bodies());
            let head_bytes = if counts_bodies { HEAD_BYTES } else { 0 };
            if !is_shown && chunk.is_cold() {
                let mut cold = Box::new(Cold::new(*id, place.base, chunk));
                cold.head_bytes = head_bytes;
                return Living::Cold(cold);
            } else if !is_shown {
                chunk.show_frames(place.base, head_bytes, see);
            }
            if left == 0 {
                return Living::More;
            }
        }
    }
}
